"use strict";

const IMAGE_KEY_PREFIX = "query image ";
const MAX_STORED_CHARACTERS = 4_500_000; // of one image; a tab's storage holds about 5 million
const queryImages = new Map(); // {name, content} with base64 content, by id

/** Keep a query image for this tab, and return its id. The id is random, so that it means nothing in another tab. */
async function storeQueryImage(file) {
  const url = await new Promise((resolve) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result);
    reader.readAsDataURL(file);
  });
  const id = crypto.getRandomValues(new BigUint64Array(1))[0].toString(36);
  const image = { name: file.name, content: url.split(",")[1] };
  queryImages.set(id, image);
  const store = () => storeList(IMAGE_KEY_PREFIX + id, [image]);
  if (image.content.length <= MAX_STORED_CHARACTERS && !store()) {
    for (const key of Object.keys(sessionStorage)) if (key.startsWith(IMAGE_KEY_PREFIX)) sessionStorage.removeItem(key);
    store();
  }
  return id;
}

/** The image with an id, or undefined. A reload forgets a large image, and older ones if the storage was full. */
const loadQueryImage = (id) => queryImages.get(id) ?? loadList(IMAGE_KEY_PREFIX + id)[0];
