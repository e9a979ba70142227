"""The released name of `EntryLookup`."""

from .output_listing import EntryLookup

OutputLookup = EntryLookup
