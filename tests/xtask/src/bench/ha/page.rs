//! The measurements as an HTML page: a table, and a plot of all requests around each event.

use std::fmt::Write as _;
use std::time::Duration;

use super::load::Series;
use super::{Noticed, Outcome, seconds};

const WIDTH: f64 = 900.0;
const LANE: f64 = 22.0;

const STYLE: &str = "body{font:15px system-ui,sans-serif;margin:2em auto;max-width:1050px;color:#222}
table{border-collapse:collapse}td,th{padding:.3em .8em;text-align:right;border-bottom:1px solid #ddd}
td:first-child,th:first-child{text-align:left}.late{color:#b00020;font-weight:bold}
svg{display:block}svg text{font-size:12px;fill:#444}.ok{stroke:#2e7d32}.failed{stroke:#b00020}.gap{fill:#ffd9d9}";

pub fn render(outcomes: &[Outcome]) -> String {
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>Outages of a highly available cluster</title>\
         <style>{STYLE}</style>\n<h1>Outages of a highly available cluster</h1>\n\
         <p>Clients read and write through the endpoint every 100 ms. The table shows the longest time without a success, \
         in seconds.</p>\n<table><tr><th>event"
    );
    for series in Series::ALL {
        let _ = write!(page, "<th>{}", title(series));
    }
    page.push_str("<th>during repair<th>goal</tr>\n");
    for outcome in outcomes {
        row(&mut page, outcome);
    }
    page.push_str("</table>\n");
    for outcome in outcomes.iter().filter(|outcome| outcome.error.is_none()) {
        let _ = writeln!(page, "<h2>{}</h2>", escape(outcome.event.title));
        plot(&mut page, &outcome.clients);
    }
    page.push_str("</html>\n");
    page
}

fn title(series: Series) -> String {
    series.name().replace('-', " ")
}

fn row(page: &mut String, outcome: &Outcome) {
    let _ = write!(page, "<tr><td>{}", escape(outcome.event.title));
    if let Some(error) = &outcome.error {
        let _ = writeln!(page, "<td colspan=6>not measured: {}</tr>", escape(error));
        return;
    }
    for client in &outcome.clients {
        // Clients send every 100 ms, so shorter gaps are no outage.
        let limit = outcome.event.goal.map(|goal| goal.max(0.3));
        let late = limit.is_some_and(|limit| client.gap.length.as_secs_f64() > limit + 0.05);
        let class = if late { " class=late" } else { "" };
        let _ = write!(page, "<td{class}>{}", escape(&seconds(client.gap)));
    }
    let goal = outcome.event.goal.map_or_else(String::new, |goal| format!("{goal:.1}"));
    let _ = writeln!(page, "<td>{:.1}<td>{goal}</tr>", outcome.repair.as_secs_f64());
}

/// A lane per series, with a line per request: green for a success, red for a failure.
fn plot(page: &mut String, clients: &[Noticed]) {
    let Some((start, end)) = clients.first().map(|client| client.shown) else { return };
    let scale = WIDTH / end.saturating_sub(start).as_secs_f64().max(0.001);
    let x = |time: Duration| 90.0 + time.saturating_sub(start).as_secs_f64() * scale;
    let mut y = 4.0;
    let _ = writeln!(page, "<svg width=\"{}\" height=\"{}\">", WIDTH + 100.0, LANE * 4.0 + 24.0);
    for client in clients {
        let gap = client.gap;
        let _ = write!(
            page,
            "<text x=0 y={:.0}>{}</text><rect class=gap x={:.1} y={y:.0} width={:.1} height=18><title>{} s</title></rect>",
            y + 13.0,
            title(client.series),
            x(gap.start),
            gap.length.as_secs_f64() * scale,
            escape(&seconds(gap)),
        );
        for (class, succeeded) in [("ok", true), ("failed", false)] {
            let _ = write!(page, "<path class={class} d=\"");
            for request in client.requests.iter().filter(|request| request.succeeded == succeeded) {
                let _ = write!(page, "M{:.1} {y:.0}v18", x(request.ended));
            }
            page.push_str("\"/>");
        }
        page.push('\n');
        y += LANE;
    }
    let event = start + Duration::from_secs(2);
    for second in (0..=end.saturating_sub(event).as_secs()).step_by(5) {
        let at = x(event + Duration::from_secs(second));
        let _ = write!(page, "<text x={at:.0} y={:.0}>{second} s</text>", y + 14.0);
    }
    page.push_str("</svg>\n");
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::super::events::EVENTS;
    use super::super::gap::{Gap, Request};
    use super::*;

    #[test]
    fn a_page_shows_every_request_and_marks_late_recoveries() {
        let second = Duration::from_secs(1);
        let request = |ended: u32, succeeded| Request { ended: ended * second, succeeded };
        let clients = Series::ALL.map(|series| Noticed {
            series,
            gap: Gap { length: 6 * second, start: 12 * second, over: true },
            requests: vec![request(11, true), request(14, false), request(18, true)],
            shown: (10 * second, 20 * second),
        });
        let event = EVENTS.iter().find(|event| event.name == "lb-killed").unwrap();
        let page = render(&[Outcome {
            application: None,
            event,
            error: None,
            clients: clients.into(),
            repair: second,
        }]);
        assert_eq!(page.matches("<td class=late>6.0").count(), 4);
        assert_eq!(page.matches("<path class=ok d=\"M180.0").count(), 4);
        assert_eq!(page.matches("<path class=failed d=\"M450.0").count(), 4);
        assert!(!page.contains("<script") && !page.contains("http"));
    }
}
