"""Finds the inputs in folders, archives and object storage.

    folder_scan  ─┐
    archive_scan ─┼─→ Listing ─→ selection.select_inputs ─→ the inputs, and warnings about the other files
    bucket_scan  ─┘

`skip_rules` has the names that are never footage, such as recycle bins. `globbing` matches patterns and walks folders.
"""
