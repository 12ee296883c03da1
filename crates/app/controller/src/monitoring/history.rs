//! Stores measurements in files of a fixed size: every 15 seconds for an hour, and averages for a day and for six weeks.
//!
//! A file has three rings of slots. A slot holds the start of its period in seconds since 1970 (u32), and a value for each
//! column (f32, NaN if unknown), all little-endian. Its time tells whether a slot is current, so there is no index that a crash
//! could damage.

use std::io::{self, Read as _};
use std::ops::Range;
use std::path::Path;

use fs_err::os::unix::fs::{FileExt as _, OpenOptionsExt as _};

/// Other rings or columns need another extension.
pub(super) const EXTENSION: &str = "v1";
/// Every ring covers at least one period of the next.
const RINGS: [Ring; 3] = [
    Ring { first: 0, slots: 240, step_s: 15 },
    Ring { first: 240, slots: 288, step_s: 300 },
    Ring { first: 528, slots: 1008, step_s: 3600 },
];
const SLOTS: usize = (RINGS[2].first + RINGS[2].slots) as usize;

#[derive(Clone, Copy)]
struct Ring {
    first: u32,
    slots: u32,
    step_s: u32,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Point<const N: usize> {
    pub(super) at_s: u32,
    pub(super) values: [f32; N],
}

/// Oldest first, without periods in which nothing was measured.
pub(super) struct Points<const N: usize> {
    pub(super) step_s: u32,
    pub(super) points: Vec<Point<N>>,
}

/// Adds a measurement. The average of a period is written with the first measurement after it.
pub(super) fn record<const N: usize>(path: &Path, point: Point<N>) -> io::Result<()> {
    let mut file = fs_err::OpenOptions::new().read(true).write(true).create(true).mode(0o600).open(path)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let mut content = Content::<N>::new(bytes);
    let mut changed = Vec::new();
    if let Some(last_s) = content.last_s(point.at_s) {
        for level in (1..RINGS.len()).filter(|level| RINGS[*level].start(last_s) != RINGS[*level].start(point.at_s)) {
            changed.push(content.average(level, last_s));
        }
    }
    changed.push(content.put(RINGS[0], point));
    changed.into_iter().try_for_each(|range| file.write_all_at(&content.0[range.clone()], range.start as u64))
}

/// The measurements of the last `span_s` seconds, in the finest resolution that covers them.
pub(super) fn read<const N: usize>(path: &Path, now_s: u32, span_s: u32) -> io::Result<Points<N>> {
    let mut content = Content::<N>::new(match fs_err::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        bytes => bytes?,
    });
    if let Some(last_s) = content.last_s(now_s) {
        for level in 1..RINGS.len() {
            content.average(level, last_s);
        }
    }
    let ring = RINGS.into_iter().find(|ring| ring.span_s() >= span_s).unwrap_or(RINGS[2]);
    let from_s = now_s.saturating_sub(span_s.min(ring.span_s()));
    Ok(Points { step_s: ring.step_s, points: content.points(ring, from_s..now_s + 1) })
}

impl Ring {
    fn start(self, at_s: u32) -> u32 {
        at_s - at_s % self.step_s
    }

    fn span_s(self) -> u32 {
        self.slots * self.step_s
    }
}

/// The bytes of a file with `N` columns.
struct Content<const N: usize>(Vec<u8>);

impl<const N: usize> Content<N> {
    const SLOT_BYTES: usize = 4 * (N + 1);

    fn new(mut bytes: Vec<u8>) -> Self {
        bytes.resize(SLOTS * Self::SLOT_BYTES, 0);
        Self(bytes)
    }

    fn slot(ring: Ring, at_s: u32) -> Range<usize> {
        let start = (ring.first + at_s / ring.step_s % ring.slots) as usize * Self::SLOT_BYTES;
        start..start + Self::SLOT_BYTES
    }

    /// The content of the slot for this time, which may be from an earlier round.
    fn get(&self, ring: Ring, at_s: u32) -> Point<N> {
        let (words, _) = self.0[Self::slot(ring, at_s)].as_chunks::<4>();
        Point {
            at_s: u32::from_le_bytes(words[0]),
            values: std::array::from_fn(|column| f32::from_le_bytes(words[column + 1])),
        }
    }

    /// Returns the bytes that have changed.
    fn put(&mut self, ring: Ring, point: Point<N>) -> Range<usize> {
        let slot = Self::slot(ring, point.at_s);
        let (words, _) = self.0[slot.clone()].as_chunks_mut::<4>();
        words[0] = ring.start(point.at_s).to_le_bytes();
        words[1..].copy_from_slice(&point.values.map(f32::to_le_bytes));
        slot
    }

    fn points(&self, ring: Ring, times: Range<u32>) -> Vec<Point<N>> {
        let starts = (ring.start(times.start)..times.end).step_by(ring.step_s as usize);
        starts.filter_map(|at_s| Some(self.get(ring, at_s)).filter(|point| point.at_s == at_s)).collect()
    }

    /// The time of the last measurement. Those in the future were made before the clock was set back.
    fn last_s(&self, now_s: u32) -> Option<u32> {
        let times = (0..RINGS[0].slots).map(|slot| self.get(RINGS[0], slot * RINGS[0].step_s).at_s);
        times.filter(|at_s| (1..=now_s).contains(at_s)).max()
    }

    /// Fills a slot with the averages of the next finer ring.
    fn average(&mut self, level: usize, at_s: u32) -> Range<usize> {
        let ring = RINGS[level];
        let finer = self.points(RINGS[level - 1], ring.start(at_s)..ring.start(at_s) + ring.step_s);
        let values = std::array::from_fn(|column| {
            let known = finer.iter().map(|point| point.values[column]).filter(|value| value.is_finite());
            known.clone().sum::<f32>() / known.map(|_| 1.0).sum::<f32>()
        });
        self.put(ring, Point { at_s, values })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u32 = 3600;
    const START: u32 = 500_000 * HOUR;

    fn point(after_s: u32, value: f32) -> Point<1> {
        Point { at_s: START + after_s, values: [value] }
    }

    #[test]
    fn averages_leave_out_unknown_values_and_survive_a_pause() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history");
        assert!(read::<1>(&path, START, HOUR).unwrap().points.is_empty());
        for one in [point(0, 1.0), point(16, 3.0), point(31, f32::NAN), point(300, 6.0), point(5 * HOUR, 9.0)] {
            record(&path, one).unwrap();
        }
        let points = |span_s| read::<1>(&path, START + 5 * HOUR, span_s).unwrap().points;
        assert_eq!(points(HOUR), [point(5 * HOUR, 9.0)]);
        assert_eq!(points(24 * HOUR), [point(0, 2.0), point(300, 6.0), point(5 * HOUR, 9.0)]);
        assert_eq!(points(u32::MAX), [point(0, 4.0), point(5 * HOUR, 9.0)]);
    }

    #[test]
    fn six_weeks_are_kept_in_a_file_that_does_not_grow_even_after_damage() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history");
        fs_err::write(&path, [0xff; 777]).unwrap();
        for hour in 0..1200_u16 {
            record(&path, point(u32::from(hour) * HOUR, f32::from(hour))).unwrap();
        }
        let points = read::<1>(&path, START + 1199 * HOUR, u32::MAX).unwrap().points;
        assert_eq!(
            (points.len(), points[0], points[1007]),
            (1008, point(192 * HOUR, 192.0), point(1199 * HOUR, 1199.0))
        );
        assert_eq!(fs_err::metadata(&path).unwrap().len(), 1536 * 8);
    }
}
