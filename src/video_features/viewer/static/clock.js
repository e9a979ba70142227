"use strict";

// A video's page has one current time: that of the player, which displays the frame that contains it. Whatever follows
// the time compares it with `isDuring`, without a margin of its own. The only margin is in seeking.

// A seek lands at the end of its millisecond. The player then displays the frame that starts within that millisecond,
// although it truncates 4.1 to 4.099999, and a time in a URL leads back to the same frame.
const SEEK_OFFSET = 0.00049; // seconds
const LAST_FRAME_MARGIN = 0.002; // seconds; the rounded duration may be after the end of the last frame

const roundToMilliseconds = (seconds) => Math.round(1000 * seconds) / 1000;

const isDuring = (seconds, start, end) => start <= seconds && seconds < end;

/** The current time of a player whose video has a `duration`, or 0 if that is unknown. A video that has ended displays its last frame. */
const readClock = (player, duration) => clamp(player.currentTime, 0, (duration || Infinity) - LAST_FRAME_MARGIN);

function setClock(player, seconds) {
  player.currentTime = roundToMilliseconds(seconds) + SEEK_OFFSET;
}

/** A pause may leave a neighbor of the current time's frame on the screen. A seek displays the right one. */
function settleClock(player) {
  const canSeek = player.seekable.length > 0 && player.seekable.end(0) > 0; // not on a web host without range requests
  if (player.videoWidth && player.paused && canSeek && !player.seeking && !player.ended) setClock(player, player.currentTime);
}
