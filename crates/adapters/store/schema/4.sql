-- Version 0.3 would erase the protection of machines, and other fields of records. If it still has this file open, it cannot take a
-- lease, since it does not fill the new column. Its error shows the name of the constraint.
UPDATE lease SET holder = NULL;
ALTER TABLE lease ADD COLUMN format INTEGER
    CONSTRAINT "only muster 0.4 or later may change this state" CHECK (holder IS NULL OR format IS NOT NULL);
