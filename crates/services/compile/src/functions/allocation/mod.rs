//! Template filters with which a survey chooses names and group ids that fit all machines: `allocate_names` and `allocate_groups`.

mod groups;
mod names;

use muster_doc::template::{Environment, Kwargs, TemplateError, TemplateState, Value, error_with_hint};

use self::groups::{Key, Request, User};
use self::names::Applicant;

pub(super) fn add(environment: &mut Environment<'static>) {
    environment.add_filter("allocate_names", allocate_names);
    environment.add_filter("allocate_groups", allocate_groups);
}

#[expect(clippy::needless_pass_by_value, reason = "the template engine cannot pass a list of texts as a slice")]
fn allocate_names(entries: Vec<Value>, reserved: Vec<String>) -> Result<Value, TemplateError> {
    let applicant = |entry: Value| {
        Ok(Applicant {
            kept: text(&entry, "kept")?,
            wanted: text(&entry, "wanted")?,
            default: text(&entry, "default")?,
        })
    };
    let applicants = entries.into_iter().map(applicant).collect::<Result<Vec<_>, TemplateError>>()?;
    Ok(names::allocate(&applicants, &reserved).into_iter().collect())
}

#[expect(clippy::needless_pass_by_value, reason = "the template engine passes keyword arguments by value")]
fn allocate_groups(
    state: &mut TemplateState<'_, '_>,
    users: Vec<Value>,
    options: Kwargs,
) -> Result<Value, TemplateError> {
    let found: Value = options.get("found")?;
    let mut request = Request::default();
    for user in users {
        let groups = user.get_attr("groups")?;
        request.users.push(User {
            name: text(&user, "name")?,
            uid: id(&user.get_attr("uid")?)?,
            gid: Some(user.get_attr("gid")?).filter(Value::is_true).as_ref().map(id).transpose()?,
            groups: if groups.is_undefined() {
                Vec::new()
            } else {
                groups.try_iter()?.map(|it| it.to_string()).collect()
            },
        });
    }
    for group in options.get::<Vec<Value>>("given")? {
        request.given.push((text(&group, "name")?, id(&group.get_attr("gid")?)?));
    }
    // A line of a machine's files that has no number takes no id.
    request.taken = options.get::<Vec<Value>>("taken")?.iter().filter_map(|value| id(value).ok()).collect();
    options.assert_all_used()?;

    let mut failure = None;
    let allocation = groups::allocate(&request, &mut |key: Key<'_>| {
        let answer = found.call(state, &[Value::from(key.to_string())]).map_err(|error| failure = Some(error));
        answer.ok().filter(Value::is_true).map(|value| value.to_string())
    });
    if let Some(error) = failure {
        return Err(error);
    }
    let allocation = allocation.map_err(|group| {
        error_with_hint(format!("no id is free for the group `{group}`"), "give that group an id in the file")
    })?;
    let (primary, ids) = (Value::from_pairs(allocation.primary), Value::from_pairs(allocation.ids));
    Ok(Value::from_pairs([("primary", primary), ("ids", ids)]))
}

/// Empty if the key is missing, none or false.
fn text(entry: &Value, key: &str) -> Result<String, TemplateError> {
    Ok(Some(entry.get_attr(key)?).filter(Value::is_true).map(|value| value.to_string()).unwrap_or_default())
}

/// Numbers of the file keep the form in which they were written, such as `0x7d1`, unless they are converted.
fn id(value: &Value) -> Result<u32, TemplateError> {
    let number = value.as_i64().and_then(|number| u32::try_from(number).ok());
    let number = number.or_else(|| value.to_string().parse().ok());
    number.ok_or_else(|| error_with_hint(format!("`{value}` is no id of a user or group"), "write a whole number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(template: &str) -> Result<String, TemplateError> {
        let mut environment = Environment::new();
        add(&mut environment);
        environment.render_str(template, Value::UNDEFINED)
    }

    #[test]
    fn templates_pass_entries_and_a_macro_for_what_machines_have() {
        let names = "{{ [{'wanted': 'n1'}, {'wanted': 'all', 'default': 'gpu-2', 'kept': false}] | allocate_names(['all']) | join(' ') }}";
        assert_eq!(render(names).unwrap(), "n1 gpu-2");

        let groups = |uid: &str| {
            render(&format!(
                "{{% macro found(key) %}}{{{{ '3000' if key == 'gid.lab' else '' }}}}{{% endmacro %}}\
                 {{% set result = [{{'name': 'ann', 'uid': {uid}, 'gid': 0, 'groups': ['lab']}}] \
                 | allocate_groups(given=[], taken=['2001', 'x'], found=found) %}}\
                 {{{{ result.primary.ann }}}} {{{{ result.ids.ann }}}} {{{{ result.ids.lab }}}}"
            ))
        };
        assert_eq!(groups("2001").unwrap(), "ann 60600 3000");
        assert!(groups("'many'").is_err());
    }
}
