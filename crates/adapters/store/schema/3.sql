-- From this version on, keys and host records are in documents.db. An older program that still has this file open would take
-- them for lost. Every change of a cluster reads this column first, so the new name stops such a program.
ALTER TABLE lease RENAME COLUMN held TO holder;
