//! Provides `random` and `shuffle` with a seed. They draw as Python does, so a job keeps the minute that Ansible gave it.

#![expect(clippy::needless_pass_by_value, reason = "the template engine passes named arguments by value")]

use muster_doc::template::{Environment, Kwargs, TemplateError, Value, error_with_hint};
use rand_mt::Mt;
use sha2::{Digest as _, Sha512};

pub(super) fn add(environment: &mut Environment<'static>) {
    environment.add_filter("random", random);
    environment.add_filter("shuffle", |mut items: Vec<Value>, named: Kwargs| -> Result<Vec<Value>, TemplateError> {
        let mut generator = generator(&named)?;
        named.assert_all_used()?;
        for last in (1..items.len()).rev() {
            items.swap(last, below(&mut generator, last + 1)?);
        }
        Ok(items)
    });
}

/// A number below this one, or an item of this list.
fn random(end: Value, start: Option<usize>, step: Option<usize>, named: Kwargs) -> Result<Value, TemplateError> {
    let start = named.get::<Option<usize>>("start")?.or(start).unwrap_or(0);
    let step = named.get::<Option<usize>>("step")?.or(step).unwrap_or(1).max(1);
    let mut generator = generator(&named)?;
    named.assert_all_used()?;
    if end.is_integer() {
        let count = usize::try_from(end)?.saturating_sub(start).div_ceil(step);
        return Ok(Value::from(start + step * below(&mut generator, count)?));
    }
    let mut items: Vec<Value> = end.try_iter()?.collect();
    Ok(items.swap_remove(below(&mut generator, items.len())?))
}

/// Python makes one large number of the seed, and takes its words from the lowest one.
fn generator(named: &Kwargs) -> Result<Mt, TemplateError> {
    let seed = named.get::<Option<Value>>("seed")?.unwrap_or_default();
    let bytes = match (seed.as_str(), seed.as_i64()) {
        (Some(text), _) if !text.is_empty() => [text.as_bytes(), &Sha512::digest(text)].concat(),
        (_, Some(number)) if number != 0 && seed.is_integer() => number.unsigned_abs().to_be_bytes().to_vec(),
        _ => {
            let hint = "add a text or a number other than 0, as in `random(seed=node.name)`";
            return Err(error_with_hint("without a seed, each plan would have another result", hint));
        }
    };
    let number = &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..];
    let words = number.rchunks(4).map(|word| word.iter().fold(0, |bits, byte| bits << 8 | u32::from(*byte)));
    Ok(Mt::new_with_key(words.collect::<Vec<_>>()))
}

/// Draws as many bits as the count has, until they are below it.
fn below(generator: &mut Mt, count: usize) -> Result<usize, TemplateError> {
    let Some(count) = u32::try_from(count).ok().filter(|count| *count > 0) else {
        return Err(error_with_hint(
            "there is nothing to choose from, or too much",
            "give it a number from 1 to 4294967295, or a list",
        ));
    };
    loop {
        let drawn = generator.next_u32() >> count.leading_zeros();
        if drawn < count {
            return Ok(drawn as usize);
        }
    }
}
