"""Videos inside other files: tar, ZIP and Parquet.

    base.py and a file per format    read the members of an open file
    archive.py                       lists an archive once, and finds a video by its name
    packed_video.py                  gives access to a video's bytes, in place or in a temporary copy

`identify` resolves a member's path to an `ArchiveMember`, whose `PackedVideo` gives `open_source` and `Fingerprint`
access to the bytes.
"""
