//! The processes of a try, from their start to their end.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use raftmq_client::Admin;
use raftmq_proto::message::name::AUTO_CREATE_TOPIC;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{interval, sleep};

use crate::confs::{MEMBERS, TryLayout};
use crate::console;
use crate::show::{Member, Screen};

/// Environment variable that is set for the processes that `raftmq try` starts.
pub(crate) const MEMBER: &str = "RAFTMQ_TRY";
/// Pause before a process that died is started again, so that users see the group without it.
const AWAY: Duration = Duration::from_secs(5);
/// How often the status of the members is asked for.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// How long a process may take to stop in order.
const STOP_WITHIN: Duration = Duration::from_secs(10);

struct Process {
    name: String,
    child: Child,
    /// When the process was found to have ended; `None` while it runs.
    died: Option<Instant>,
}

impl Process {
    fn start(places: &TryLayout, name: String) -> Result<Process> {
        let part = if name == "namesrv" {
            "nameserver"
        } else {
            "broker"
        };
        let path = places.output(&name);
        let output = File::options().create(true).append(true).open(&path);
        let output = output.with_context(|| format!("open {}", path.display()))?;
        let errors = output.try_clone().context("share the output")?;
        let program = std::env::current_exe().context("find this program")?;
        let child = Command::new(program)
            .arg(part)
            .arg("-c")
            .arg(places.conf(&name))
            .env(MEMBER, "1")
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            // In a process group of its own the child gets no Ctrl-C: `raftmq try` does, and stops
            // it.
            .process_group(0)
            .spawn()
            .with_context(|| format!("start {name}"))?;
        Ok(Process {
            name,
            child,
            died: None,
        })
    }

    /// Notes the end of the process, and starts it again after the pause [`AWAY`].
    fn tend(&mut self, places: &TryLayout) -> Result<()> {
        match self.died {
            None => {
                let ended = self.child.try_wait().context("look after a process")?;
                self.died = ended.map(|_status| Instant::now());
            }
            Some(died) if died.elapsed() >= AWAY => {
                *self = Process::start(places, std::mem::take(&mut self.name))?;
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn ask_to_stop(&self) {
        let id = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        if let Some(id) = id.filter(|_| self.died.is_none()) {
            // An error means that the process has ended by itself.
            kill_process(id, Signal::TERM).ok();
        }
    }

    async fn wait(&mut self) {
        let until = Instant::now() + STOP_WITHIN;
        while self.died.is_none() && matches!(self.child.try_wait(), Ok(None)) {
            if Instant::now() >= until {
                drop(self.child.kill());
                drop(self.child.wait());
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Runs the group until a signal tells `raftmq try` to stop.
pub(crate) fn run(places: &TryLayout) -> Result<()> {
    let mut places = places.clone();
    places.check_ports()?;
    places.write_confs()?;
    // The runtime uses this thread only: the kernel stops a member when the thread that started it
    // ends.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.context("start a runtime")?.block_on(serve(&places))
}

async fn serve(places: &TryLayout) -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt()).context("wait for signals")?;
    let mut terminate = signal(SignalKind::terminate()).context("wait for signals")?;
    let members = (0..MEMBERS).map(|number| format!("n{number}"));
    let names = std::iter::once("namesrv".to_owned()).chain(members);
    let processes = names.map(|name| Process::start(places, name));
    let mut processes = processes.collect::<Result<Vec<_>>>()?;
    let admin = Admin::start(&places.nameserver())?;
    let (console_url, mut kills) = console::start(places).await?;
    let mut screen = Screen::new(places, console_url);
    let mut look = interval(LOOK_EVERY);
    let outcome = loop {
        tokio::select! {
            _ = interrupt.recv() => break Ok(()),
            _ = terminate.recv() => break Ok(()),
            Some(member) = kills.recv() => {
                let name = format!("n{member}");
                if let Some(process) = processes.iter_mut().find(|it| it.name == name) {
                    // An error means that the process has exited.
                    drop(process.child.kill());
                }
            }
            _ = look.tick() => {}
        }
        if let Err(error) = tend(&mut processes, places, &screen) {
            break Err(error);
        }
        let told = ask(&admin, places, &processes).await;
        if screen.has_served() || is_found(&admin).await {
            screen.show(&told);
        }
    };
    screen.end();
    admin.shutdown().await;
    for process in processes.iter().rev() {
        process.ask_to_stop();
    }
    for process in &mut processes {
        process.wait().await;
    }
    outcome
}

fn tend(processes: &mut [Process], places: &TryLayout, screen: &Screen) -> Result<()> {
    for process in processes {
        process.tend(places)?;
        if process.died.is_some() && !screen.has_served() {
            // A process that ends before the group has served would only fail again.
            let output = places.output(&process.name);
            let text = std::fs::read_to_string(&output).unwrap_or_default();
            let last = text.lines().last().unwrap_or_default();
            bail!(
                "{} did not start: {last} (all of it: {})",
                process.name,
                output.display()
            );
        }
    }
    Ok(())
}

/// Whether clients find the group and can create topics. A leader registers a moment after its election.
async fn is_found(admin: &Admin) -> bool {
    let route = admin.topic_route(AUTO_CREATE_TOPIC);
    let route = tokio::time::timeout(LOOK_EVERY, route).await;
    matches!(route, Ok(Ok(route)) if !route.broker_datas.is_empty())
}

/// The state of all members, as reported by the first one that answers.
async fn ask(admin: &Admin, places: &TryLayout, processes: &[Process]) -> Vec<Member> {
    let mut told = Vec::new();
    for number in 0..MEMBERS {
        let address = places.member(number);
        let answer = tokio::time::timeout(LOOK_EVERY, admin.member_status(&address));
        if let Ok(Ok(answer)) = answer.await {
            told = answer.members;
            break;
        }
    }
    let members = processes.iter().skip(1).zip(0..);
    let member = |(process, id): (&Process, u64)| {
        let said = told.iter().find(|member| member.id == id && member.answers);
        Member {
            name: process.name.clone(),
            process: process.child.id(),
            back_in: process.died.map(|died| AWAY.saturating_sub(died.elapsed())),
            role: said.map(|member| member.role.clone()),
            term: said.and_then(|member| member.term).unwrap_or_default(),
            entries: said
                .and_then(|member| member.committed_index)
                .unwrap_or_default(),
        }
    };
    members.map(member).collect()
}
