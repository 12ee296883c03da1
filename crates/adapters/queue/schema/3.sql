-- Times of each task, from the moment at which it is due.
ALTER TABLE schedule ADD COLUMN delay_ms INTEGER;
ALTER TABLE schedule ADD COLUMN deadline_ms INTEGER;
-- The cluster whose file defines the schedule.
ALTER TABLE schedule ADD COLUMN cluster TEXT;
