//! The files that clients import without a reference, because every registry has them. The library has those of `google/protobuf`.
//!
//! Only what the wire format needs is here: names, types and numbers.

/// The text of such a file.
pub(super) fn text(name: &str) -> Option<String> {
    let (folder, file) = name.strip_suffix(".proto")?.rsplit_once('/')?;
    let message = |name: &str, fields: &str| format!("message {name} {{ {} }}", numbered(fields.split(", "), 1));
    let symbols = |name: &str, symbols: &str| format!("enum {name} {{ {} }}", numbered(symbols.split(' '), 0));
    let body = match (folder, file) {
        ("confluent", "meta") => {
            let targets = ["File", "Message", "Field", "Enum", "EnumValue"].into_iter();
            let extensions = targets
                .zip(["file", "message", "field", "enum", "enum_value"])
                .map(|(target, name)| format!("extend google.protobuf.{target}Options {{ Meta {name}_meta = 1088; }}"));
            [
                "import \"google/protobuf/descriptor.proto\";".to_owned(),
                message(
                    "Meta",
                    "string doc, map<string,string> params, repeated string tags, repeated Rule rules",
                ),
                message("Rule", "string name, string doc, string expr, string sql"),
                extensions.collect(),
            ]
            .concat()
        }
        ("confluent/type", "decimal") => message("Decimal", "bytes value, uint32 precision, int32 scale"),
        ("confluent/type", "variant") => message("Variant", "bytes metadata, bytes value"),
        ("confluent/types", "decimal") => "import public \"confluent/type/decimal.proto\";".to_owned(),
        ("google/type", "calendar_period") => symbols(
            "CalendarPeriod",
            "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR",
        ),
        ("google/type", "color") => {
            "import \"google/protobuf/wrappers.proto\";".to_owned()
                + &message(
                    "Color",
                    "float red, float green, float blue, google.protobuf.FloatValue alpha",
                )
        }
        ("google/type", "date") => message("Date", "int32 year, int32 month, int32 day"),
        ("google/type", "datetime") => {
            let fields = "int32 year, int32 month, int32 day, int32 hours, int32 minutes, int32 seconds, int32 nanos";
            format!(
                "import \"google/protobuf/duration.proto\"; message DateTime {{ {} oneof time_offset {{ {} }} }} {}",
                numbered(fields.split(", "), 1),
                numbered(["google.protobuf.Duration utc_offset", "TimeZone time_zone"], 8),
                message("TimeZone", "string id, string version"),
            )
        }
        ("google/type", "dayofweek") => symbols(
            "DayOfWeek",
            "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY",
        ),
        ("google/type", "decimal") => message("Decimal", "string value"),
        ("google/type", "expr") => message(
            "Expr",
            "string expression, string title, string description, string location",
        ),
        ("google/type", "fraction") => message("Fraction", "int64 numerator, int64 denominator"),
        ("google/type", "latlng") => message("LatLng", "double latitude, double longitude"),
        ("google/type", "money") => message("Money", "string currency_code, int64 units, int32 nanos"),
        ("google/type", "month") => symbols(
            "Month",
            "MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER",
        ),
        ("google/type", "postal_address") => message(
            "PostalAddress",
            "int32 revision, string region_code, string language_code, string postal_code, string sorting_code, \
             string administrative_area, string locality, string sublocality, repeated string address_lines, \
             repeated string recipients, string organization",
        ),
        ("google/type", "quaternion") => message("Quaternion", "double x, double y, double z, double w"),
        ("google/type", "timeofday") => message("TimeOfDay", "int32 hours, int32 minutes, int32 seconds, int32 nanos"),
        _ => return None,
    };
    Some(format!(
        "syntax = \"proto3\"; package {}; {body}",
        folder.replace('/', ".")
    ))
}

fn numbered<'a>(items: impl IntoIterator<Item = &'a str>, first: u32) -> String {
    let items = items.into_iter().zip(first..);
    items.map(|(item, number)| format!("{item} = {number}; ")).collect()
}
