//! Renders the state of a cluster as lines of text, for a terminal of any size. No I/O.

use std::time::Duration;

use klamm_types::counted;

use super::columns::{
    BROKERS, GROUPS, PARTITIONS, TOPICS, broker_style, count, group_style, latencies_first, partition_style,
    topic_style,
};
use super::model::Model;
use super::state::{State, View};
use super::table::{self, Line, Style, Window, cut, printable};

/// The size of the terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub width: usize,
    pub height: usize,
}

/// Problems that are shown at the same time.
const TROUBLES_MAX: usize = 2;
const KEYS: &str = "q quit  1-5 or Tab views  s sort  p pause  ↑↓ scroll  ? help";

const HELP: &[&str] = &[
    "q, Ctrl-C     quit",
    "1 2 3 4 5     overview, brokers, topics, partitions, groups (also b, t, g); Tab cycles",
    "s             sort by the next column; * marks the current one",
    "p, space      pause or resume",
    "↑ ↓ PgUp PgDn scroll (also k, j)",
    "",
    "HOLDS      replicas on this broker             UNDER  under-replicated partitions",
    "IN rec/s   from the growth of high watermarks  ISR    in sync; -N: N missing; !:",
    "IN MiB/s   bytes produced, compressed;                below min.insync.replicas",
    "           with Apache Kafka: log growth       LAG/s  how fast the lag grows",
    "OUT rec/s  records committed by groups         DISK   disk usage",
    "OUT MiB/s  bytes fetched by consumers          ERR/s  errors in responses",
    "SYNC       time of a disk sync                 PAUSE  wait for the CPU",
    "REPL TO    replication time as a follower; REPL FROM: as a leader",
    "",
    "OUT MiB/s, ERR/s and FLUSH p99 come from a node's HTTP port (--http, --in).",
];

/// The whole screen: exactly as many lines as it is high, and none wider than it is.
pub fn screen(model: &Model, state: &State, size: Size, interval: Duration) -> Vec<Line> {
    let mut lines = head(model);
    lines.push(views(state, interval));
    let foot = foot(model);
    let room = size.height.saturating_sub(lines.len() + foot.len());
    if state.help {
        lines.push(Line::default());
        lines.extend(HELP.iter().map(|text| Line::plain(*text)));
    } else {
        lines.extend(body(model, state, Size { height: room, ..size }));
    }
    lines.truncate(size.height.saturating_sub(foot.len()));
    lines.resize(size.height.saturating_sub(foot.len()), Line::default());
    lines.extend(foot);
    lines.truncate(size.height);
    for line in &mut lines {
        line.text = cut(&printable(&line.text), size.width);
    }
    lines
}

/// All tables once, for a file or a pipe, with at most this many rows each.
pub fn report(model: &Model, rows: usize) -> String {
    let state = State::default();
    let mut lines = head(model);
    for view in [View::Brokers, View::Topics, View::Partitions, View::Groups] {
        let window = Window {
            sort: state.sort(view),
            first: 0,
            // There are few brokers and each one matters, so all are shown.
            rows: if view == View::Brokers { usize::MAX } else { rows },
            width: usize::MAX,
        };
        lines.push(Line::default());
        lines.extend(rows_of(model, view, window));
        let left_out = rows_in(model, view).saturating_sub(window.rows);
        if left_out > 0 {
            lines.push(Line::plain(format!("({} not shown)", counted(left_out, "more row"))));
        }
    }
    if !model.troubles.is_empty() {
        lines.push(Line::default());
    }
    lines.extend(
        model
            .troubles
            .iter()
            .map(|trouble| Line::plain(format!("warning: {}", printable(trouble)))),
    );
    let texts: Vec<String> = lines.into_iter().map(|line| line.text).collect();
    texts.join("\n")
}

/// How many rows a view has.
pub fn rows_in(model: &Model, view: View) -> usize {
    match view {
        View::Overview => 0,
        View::Brokers => model.brokers.len(),
        View::Topics => model.topics.len(),
        View::Partitions => model.partitions.len(),
        View::Groups => model.groups.len(),
    }
}

fn head(model: &Model) -> Vec<Line> {
    let cluster = &model.cluster;
    let controller = cluster.active_controller;
    let controller = controller.map_or_else(|| "unknown".to_owned(), |node| node.to_string());
    let first = format!(
        "cluster {}  controller {controller}  brokers {} of {} up",
        cluster.cluster_id, cluster.brokers_up, cluster.brokers
    );
    let second = format!(
        "partitions {}: {} under-replicated, {} offline, {} under min ISR",
        cluster.partitions, cluster.under_replicated, cluster.offline, cluster.under_min_isr
    );
    let third = format!(
        "topics {}  groups {}  {} rec/s in",
        cluster.topics,
        cluster.groups,
        count(cluster.records_in)
    );
    let wrong = cluster.under_replicated + cluster.offline + cluster.under_min_isr;
    let style = |wrong: bool| if wrong { Style::Bad } else { Style::Plain };
    let mut lines = vec![
        Line::new(style(cluster.brokers_up < cluster.brokers), first),
        Line::new(style(wrong > 0), second),
        Line::plain(third),
    ];
    lines.extend(sickest(model).map(|text| Line::new(Style::Bad, text)));
    lines
}

/// A sentence about the slow broker, or else about the first demoted one.
fn sickest(model: &Model) -> Option<String> {
    let sick = model.brokers.iter().filter(|broker| broker.health.summary.is_some());
    let broker = sick.min_by_key(|broker| !broker.health.is_slow)?;
    Some(format!(
        "broker {} {}",
        broker.id,
        printable(broker.health.summary.as_ref()?)
    ))
}

/// The line with all views, with the current one in brackets.
fn views(state: &State, interval: Duration) -> Line {
    let names = View::ALL.iter().enumerate().map(|(at, view)| {
        let name = format!("{} {}", at + 1, view.name());
        if *view == state.view {
            format!("[{name}]")
        } else {
            format!(" {name} ")
        }
    });
    let names: Vec<String> = names.collect();
    let pace = if state.paused {
        "paused".to_owned()
    } else {
        format!("every {} s", interval.as_secs_f64())
    };
    Line::plain(format!("{}  {pace}", names.join("")))
}

fn foot(model: &Model) -> Vec<Line> {
    let troubles = model.troubles.iter().take(TROUBLES_MAX);
    let mut lines: Vec<Line> = troubles.map(|trouble| Line::new(Style::Bad, trouble.clone())).collect();
    if model.troubles.len() > TROUBLES_MAX {
        lines.push(Line::new(
            Style::Bad,
            format!("and {} more", model.troubles.len() - TROUBLES_MAX),
        ));
    }
    lines.push(Line::new(Style::Heading, KEYS));
    lines
}

fn body(model: &Model, state: &State, room: Size) -> Vec<Line> {
    let window = |view, rows, first| Window {
        sort: state.sort(view),
        first,
        rows,
        width: room.width,
    };
    if state.view != View::Overview {
        // One blank line and the headings.
        let mut lines = vec![Line::default()];
        let rows = room.height.saturating_sub(2);
        lines.extend(rows_of(model, state.view, window(state.view, rows, state.first)));
        return lines;
    }
    let parts = [View::Brokers, View::Topics, View::Groups];
    let wanted = parts.map(|view| rows_in(model, view));
    let shares = shares(room.height.saturating_sub(2 * parts.len()), wanted);
    let mut lines = Vec::new();
    for (view, rows) in parts.into_iter().zip(shares) {
        lines.push(Line::default());
        lines.extend(rows_of(model, view, window(view, rows, 0)));
    }
    lines
}

/// Divides the rows equally. What one table does not need goes to the others.
fn shares(room: usize, wanted: [usize; 3]) -> [usize; 3] {
    let mut given = [0; 3];
    let mut left = room;
    while left > 0 {
        let before = left;
        for (given, wanted) in given.iter_mut().zip(wanted) {
            if *given < wanted && left > 0 {
                (*given, left) = (*given + 1, left - 1);
            }
        }
        if left == before {
            break;
        }
    }
    given
}

fn rows_of(model: &Model, view: View, window: Window) -> Vec<Line> {
    match view {
        View::Overview => Vec::new(),
        View::Brokers if window.width < usize::MAX && sickest(model).is_some() => {
            let (columns, sort) = latencies_first(window.sort);
            table::lines(&columns, &model.brokers, Window { sort, ..window }, broker_style)
        }
        View::Brokers => table::lines(BROKERS, &model.brokers, window, broker_style),
        View::Topics => table::lines(TOPICS, &model.topics, window, topic_style),
        View::Partitions => table::lines(PARTITIONS, &model.partitions, window, partition_style),
        View::Groups => table::lines(GROUPS, &model.groups, window, group_style),
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::{Broker, Cluster, Flow, Group, Partition, Topic};
    use super::super::sample;
    use super::super::state::Key;
    use super::*;

    const PACE: Duration = Duration::from_secs(2);

    fn partition() -> Partition {
        Partition {
            topic: "orders".to_owned(),
            state: sample::Partition {
                number: 7,
                leader: Some(1),
                replicas: vec![1, 2, 3],
                adding: 0,
                in_sync: vec![1],
                end: Some(1000),
                size_bytes: None,
            },
            under_min_isr: true,
            flow: Flow {
                records_in: Some(3.0),
                ..Flow::default()
            },
        }
    }

    fn model() -> Model {
        let broker = |id, state| Broker {
            id,
            address: format!("127.0.0.1:{}", 9091 + id),
            state,
            leads: 4,
            replicas: 12,
            bytes_in: Some(12_345_678.0),
            records_in: Some(12_345.0),
            bytes_out: Some(0.0),
            errors: Some(0.0),
            flush_p99_ms: Some(1.94),
            disk_bytes: Some(100 << 30),
            disk_free_bytes: Some(55 << 30),
            health: sample::Health::default(),
        };
        let gone = Broker {
            id: 3,
            state: "down",
            replicas: 12,
            ..Broker::default()
        };
        let topic = |name: &str, rate| Topic {
            topic: name.to_owned(),
            partitions: 12,
            under_replicated: 12,
            flow: Flow {
                records_in: Some(rate),
                bytes_in: Some(rate * 100.0),
                records_out: None,
            },
            size_bytes: Some(5 << 20),
            ..Topic::default()
        };
        let group = Group {
            group: "bil\u{1b}ling".to_owned(),
            state: "Stable".to_owned(),
            members: Some(2),
            lag: Some(1234),
            lag_is_partial: false,
            lag_change: Some(-12.0),
            records_out: Some(100.0),
        };
        Model {
            cluster: Cluster {
                cluster_id: "J7s2".to_owned(),
                active_controller: Some(2),
                brokers: 3,
                brokers_up: 2,
                topics: 2,
                partitions: 24,
                under_replicated: 24,
                under_min_isr: 1,
                records_in: Some(24_690.0),
                groups: 1,
                ..Cluster::default()
            },
            brokers: vec![broker(1, "up"), broker(2, "up"), gone],
            topics: vec![topic("audit", 10.0), topic("orders", 24_680.0)],
            partitions: vec![partition()],
            groups: vec![group],
            troubles: vec!["broker 3: connecting".to_owned()],
        }
    }

    fn texts(state: &State, width: usize, height: usize) -> Vec<String> {
        let lines = screen(&model(), state, Size { width, height }, PACE);
        assert_eq!(lines.len(), height);
        assert!(lines.iter().all(|line| line.text.chars().count() <= width), "{lines:?}");
        lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn the_overview_fits_a_small_terminal() {
        let expected = [
            "cluster J7s2  controller 2  brokers 2 of 3 up",
            "partitions 24: 24 under-replicated, 0 offline, 1 under min ISR",
            "topics 2  groups 1  24690 rec/s in",
            "[1 overview] 2 brokers  3 topics  4 partitions  5 groups   every 2 s",
            "",
            "ID*  STATE  LEADS  HOLDS  IN MiB/s  IN rec/s  OUT MiB/s  ERR/s  FLUSH p99  DISK",
            "  1  up         4     12        12     12345          0      0     1.9 ms   45%",
            "  2  up         4     12        12     12345          0      0     1.9 ms   45%",
            "  3  down       0     12         -         -          -      -          -     -",
            "",
            "TOPIC   IN rec/s*  IN MiB/s  OUT rec/s  PARTITIONS  UNDER   SIZE",
            "orders      24680      2.35          -          12     12  5 MiB",
            "audit          10      0.00          -          12     12  5 MiB",
            "",
            "GROUP     LAG*  LAG/s  OUT rec/s  MEMBERS  STATE",
            "bil·ling  1234    -12        100        2  Stable",
            "",
            "",
            "",
            "",
            "",
            "",
            "broker 3: connecting",
            KEYS,
        ];
        assert_eq!(texts(&State::default(), 80, 24), expected);
    }

    #[test]
    fn a_slow_broker_is_named_beside_the_others_latencies() {
        let mut model = model();
        model.brokers[0].health.sync_ms = Some(1.5);
        model.brokers[1].health = sample::Health {
            is_slow: true,
            summary: Some("is slow: its syncs take 600 ms".to_owned()),
            sync_ms: Some(600.0),
            as_follower_ms: Some(900.0),
            ..sample::Health::default()
        };
        let lines = screen(&model, &State::default(), Size { width: 80, height: 24 }, PACE);
        let expected = [
            "broker 2 is slow: its syncs take 600 ms",
            "ID*  STATE  LEADS    SYNC  PAUSE  REPL TO  REPL FROM  HOLDS  IN MiB/s  IN rec/s",
            "  1  up         4  1.5 ms      -        -          -     12        12     12345",
            "  2  slow       4  600 ms      -   900 ms          -     12        12     12345",
        ];
        assert_eq!([3, 6, 7, 8].map(|at| lines[at].text.as_str()), expected);
    }

    #[test]
    fn wide_terminals_show_more_and_tiny_ones_something() {
        let wide = texts(&State::default(), 120, 24);
        assert!(wide[5].contains("DISK    FREE  ADDRESS"), "{}", wide[5]);
        for (width, height) in [(1, 1), (10, 3), (20, 5), (40, 12), (500, 200)] {
            for view in View::ALL {
                let mut state = State::default();
                state.press(Key::View(view), 0);
                texts(&state, width, height);
                state.press(Key::Help, 0);
                texts(&state, width, height);
            }
        }
    }

    #[test]
    fn each_view_is_a_table() {
        let mut state = State::default();
        state.press(Key::View(View::Partitions), 1);
        state.press(Key::Pause, 1);
        let shown = texts(&state, 80, 10);
        assert_eq!(
            shown[3],
            " 1 overview  2 brokers  3 topics [4 partitions] 5 groups   paused"
        );
        assert_eq!(
            shown[5..7],
            [
                "PARTITION  IN rec/s*  IN MiB/s  OUT rec/s  LEADER  ISR    SIZE   END",
                "orders-7         3.0         -          -       1  1 -2!     -  1000",
            ]
        );
        state.press(Key::Help, 1);
        assert!(texts(&state, 80, 24).iter().any(|line| line.starts_with("q, Ctrl-C")));
    }

    #[test]
    fn rooms_are_shared_out() {
        assert_eq!(shares(12, [3, 100, 100]), [3, 5, 4]);
        assert_eq!(shares(12, [3, 1, 2]), [3, 1, 2]);
        assert_eq!(shares(0, [3, 1, 2]), [0, 0, 0]);
        assert_eq!(shares(4, [0, 0, 9]), [0, 0, 4]);
    }

    #[test]
    fn a_report_tells_what_it_leaves_out() {
        let report = report(&model(), 1);
        assert!(report.contains("(1 more row not shown)"), "{report}");
        assert!(report.contains("\nwarning: broker 3: connecting"), "{report}");
        assert!(report.contains("  3  down "), "{report}");
        assert!(!report.contains('\u{1b}'));
    }
}
