//! Draws pauses over time, and the shares of topics, as SVG.
//!
//! Horizontal positions are percentages and there is no `viewBox`. So a plot fills any width, and its labels keep their
//! size on a phone.

use jiff::{SignedDuration, Timestamp};

use super::super::runs::{Pause, Unit};
use super::html::{Html, tag};
use super::moment;

/// In pixels: the highest grid line, the zero line, and the whole plot with the dates below it.
const TOP: f64 = 10.0;
const ZERO: f64 = 130.0;
const HEIGHT: f64 = 156.0;

/// Room at both ends, in percent, so that the first and last dot are not on the edge.
const MARGIN: f64 = 2.0;

/// A stem with a dot for each pause, from zero. They must be sorted by time. `label` is for screen readers.
pub(super) fn pauses(pauses: &[Pause], unit: Unit, label: &str) -> Html {
    let (Some(first), Some(last)) = (pauses.first(), pauses.last()) else {
        return Html::default();
    };
    let top = round_above(pauses.iter().map(|pause| pause.length).fold(0.0, f64::max));
    let y = |length: f64| format!("{:.1}", ZERO - length / top * (ZERO - TOP));
    let span = last.at.duration_since(first.at);
    let x = |at: Timestamp| match span.is_zero() {
        true => "50%".to_owned(),
        false => {
            let share = at.duration_since(first.at).div_duration_f64(span);
            format!("{:.2}%", MARGIN + share * (100.0 - 2.0 * MARGIN))
        }
    };
    let mut parts = vec![];
    for level in [0.0, top / 2.0, top] {
        let line = tag("line").class("grid").set("x1", 0).set("x2", "100%");
        parts.push(line.set("y1", y(level)).set("y2", y(level)).of(""));
        let text = tag("text")
            .set("x", -8)
            .set("y", y(level))
            .set("dy", 4)
            .set("text-anchor", "end");
        parts.push(text.of(format!("{level} {}", unit.symbol())));
    }
    let radius = if pauses.len() > 40 { 2.0 } else { 3.5 };
    for pause in pauses {
        let (x, y) = (x(pause.at), y(pause.length));
        parts.push(tag("g").of(vec![
            tag("title").of(format!("{}: {}", moment(pause.at), unit.of(pause.length))),
            tag("line").class("stem").set("x1", &x).set("x2", &x).set("y1", ZERO).set("y2", &y).of(""),
            tag("circle").set("cx", &x).set("cy", &y).set("r", radius).of(""),
        ]));
    }
    let format = if span < SignedDuration::from_hours(72) {
        "%-d %b %H:%M"
    } else {
        "%-d %b %Y"
    };
    let dates = match span.is_zero() {
        true => vec![("50%", "middle", first.at)],
        false => vec![("0", "start", first.at), ("100%", "end", last.at)],
    };
    for (x, anchor, at) in dates {
        let text = tag("text")
            .set("x", x)
            .set("y", HEIGHT - 6.0)
            .set("text-anchor", anchor);
        parts.push(text.of(at.strftime(format).to_string()));
    }
    let svg = tag("svg")
        .set("width", "100%")
        .set("height", HEIGHT)
        .set("role", "img")
        .set("aria-label", label);
    tag("div").class("plot").of(svg.of(parts))
}

/// A bar whose length is the share of `part` in `most`.
pub(super) fn bar(part: u64, most: u64) -> Html {
    let width = format!("{:.1}%", 100.0 * part as f64 / most.max(1) as f64);
    let filled = tag("rect").set("width", width).set("height", 6).set("rx", 3).of("");
    tag("svg")
        .class("bar")
        .set("width", "100%")
        .set("height", 6)
        .set("aria-hidden", true)
        .of(filled)
}

/// The end of an axis: a round number whose half is one too.
fn round_above(most: f64) -> f64 {
    let power = 10_f64.powf(most.max(1.0).log10().floor());
    let steps = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].map(|step| step * power);
    steps.into_iter().find(|top| *top >= most).unwrap_or(10.0 * power)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_ends_at_a_round_number_that_is_never_zero() {
        assert_eq!(
            [0.0, 0.4, 14.0, 20.0, 41.5, 930.0].map(round_above),
            [1.0, 1.0, 20.0, 20.0, 60.0, 1000.0]
        );
    }

    #[test]
    fn a_single_pause_of_no_length_is_drawn_in_the_middle() {
        let pause = Pause {
            at: Timestamp::UNIX_EPOCH,
            length: 0.0,
        };
        let svg = pauses(&[pause], Unit::Milliseconds, "").to_string();
        assert!(svg.contains("cx=\"50%\" cy=\"130.0\"") && !svg.contains("NaN"), "{svg}");
    }
}
