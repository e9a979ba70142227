"""Finds the inputs in folders, archives and object storage.

    folder_scan  ─┐
    archive_scan ─┼─→ Listing ─→ selection.select_inputs ─→ the inputs, and warnings about the other files
    bucket_scan  ─┘

`skip_rules` lists the files and folders to ignore, such as recycle bins. `globbing` matches patterns and walks folders.
"""
