"""Recognizes the text files that version control leaves in place of large files."""

from ...storage.atomic_write import Readable

# Maps the first bytes of a pointer file to the error message.
POINTERS = {
    b"version https://git-lfs.github.com/": "a Git LFS pointer, not the file itself; run `git lfs pull` to get it",
    b"/annex/objects/": "a git-annex pointer, not the file itself; run `git annex get` to get it",
}


def describe_pointer(head: bytes) -> str:
    """Return a message if a file's first bytes show that it is a pointer file, or else ""."""
    return next((message for start, message in POINTERS.items() if head.startswith(start)), "")


def describe_pointer_file(path: Readable) -> str:
    """Return an error message if the file is a Git LFS or git-annex pointer. Otherwise, return an empty string."""
    try:
        with path.open("rb", buffering=0) as file:
            return describe_pointer(file.read(max(map(len, POINTERS))))
    except OSError:  # the caller reports its own error
        return ""
