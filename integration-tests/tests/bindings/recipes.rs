//! The examples for `FastAPI`, Celery and `net/http` share a group, and forward each order as an invoice.

use std::{
    collections::BTreeMap,
    env,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    os::unix::process::CommandExt,
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use opentelemetry::{Context, trace::TraceContextExt};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use tokio::task::block_in_place;
use zms_integration_tests::{
    child::{Background, run},
    cli::Operator,
    documents::project,
    services::KafkaCluster,
    wait::{TIMEOUT, await_some, await_that, eventually},
};
use zms_sdk::{Delivery, Message, Zms};

use crate::programs::prepare;

const SERVICES: [&str; 3] = ["fastapi", "celery", "go"];
const KEYS: u64 = 64;
const REMINDERS: usize = 6;
const REDIS_SOCKET: &str = "redis.sock";

/// A server and its children.
struct Server {
    process: Option<Background>,
    group: Pid,
}

impl Server {
    fn terminate(mut self) {
        let mut process = self.process.take().unwrap();
        process.signal(Signal::TERM);
        process.wait().expect(0);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.process.is_some() {
            let _ = kill_process_group(self.group, Signal::KILL);
        }
    }
}

struct Recipes {
    directory: TempDir,
    registry: String,
    api: SocketAddr,
    /// Celery's broker. With the file transport, Celery kills a replaced child at its own shutdown.
    _redis: Background,
}

impl Recipes {
    fn build(registry: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut redis = Command::new("redis-server");
        redis.args(["--port", "0", "--unixsocket", REDIS_SOCKET, "--save", "", "--loglevel", "warning"]);
        let redis = Background::start(redis.current_dir(&directory));
        await_that("Redis listens", || directory.path().join(REDIS_SOCKET).exists());
        let mut go = Command::new("go");
        go.args(["build", "-buildvcs=false", "-o"]).arg(directory.path().join("billing"));
        assert!(go.current_dir(project().join("examples/go")).status().unwrap().success());
        let api = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        Self { directory, registry: registry.to_owned(), api, _redis: redis }
    }

    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.directory).env_clear().env("ZMS_ZK", &self.registry);
        command.env("ZMS_STATE_DIR", self.directory.path()).env("HOME", self.directory.path());
        command
    }

    fn python(&self) -> Command {
        let mut command = self.command(env::var_os("ZMS_PYTHON").expect("`./dev test bindings` sets it"));
        command.env("PYTHONPATH", project().join("examples/python")).env("PYTHONDONTWRITEBYTECODE", "1");
        let socket = self.directory.path().join(REDIS_SOCKET);
        command.env("CELERY_BROKER_URL", format!("redis+socket://{}", socket.display()));
        command
    }

    /// `FastAPI` runs under gunicorn in odd rounds, and otherwise under uvicorn.
    fn start(&self, service: &str, round: usize) -> Server {
        let api = self.api;
        let (mut command, arguments) = match service {
            "go" => (self.command(self.directory.path().join("billing")), "-listen 127.0.0.1:0".to_owned()),
            "celery" => {
                let options = "--concurrency 1 --max-tasks-per-child 2";
                (self.python(), format!("-m celery --app billing_worker worker {options}"))
            }
            _ if round % 2 == 1 => {
                let options = "--workers 2 --worker-class uvicorn_worker.UvicornWorker";
                (self.python(), format!("-m gunicorn orders_api:app --bind {api} {options}"))
            }
            _ => (self.python(), format!("-m uvicorn orders_api:app --workers 2 --port {}", api.port())),
        };
        let process = Background::start(command.args(arguments.split(' ')).process_group(0));
        Server { group: Pid::from_raw(process.pid().cast_signed()).unwrap(), process: Some(process) }
    }

    fn request(&self, method_and_path: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(self.api).unwrap();
        write!(stream, "{method_and_path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    /// Places an order over HTTP, and returns the id of its trace.
    fn place_order(&self, customer: &str) -> String {
        let response = self.request(&format!("POST /orders/{customer}"), "0");
        let body: serde_json::Value = serde_json::from_str(response.lines().last().unwrap()).unwrap();
        body["trace"].as_str().expect(&response).to_owned()
    }
}

/// A message that the Rust consumer has handled.
#[derive(Clone)]
struct Seen {
    key: String,
    value: String,
    billed_by: String,
    trace: String,
}

type Ledger = Arc<Mutex<Vec<Seen>>>;

async fn record(zms: &Zms, group: &str) -> (zms_sdk::Subscription, Ledger) {
    let ledger = Ledger::default();
    let shared = Arc::clone(&ledger);
    let handler = move |delivery: Delivery| {
        let ledger = Arc::clone(&shared);
        async move {
            let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
            ledger.lock().push(Seen {
                key: text(delivery.key()),
                value: text(delivery.payload()),
                billed_by: text(delivery.header("billed-by")),
                trace: Context::current().span().span_context().trace_id().to_string(),
            });
        }
    };
    (zms.subscribe(group).handle(handler).await.unwrap(), ledger)
}

/// Sends numbered orders until `stop` has no sender, and returns their number.
async fn send_orders(zms: Zms, mut stop: tokio::sync::oneshot::Receiver<()>) -> u64 {
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    let mut sent = 0;
    while stop.try_recv() == Err(tokio::sync::oneshot::error::TryRecvError::Empty) {
        ticks.tick().await;
        let order = Message::new((sent / KEYS).to_string()).key((sent % KEYS).to_string());
        zms.send("orders", order).await.unwrap();
        sent += 1;
    }
    sent
}

fn restart_in_turn(recipes: &Recipes, operator: &Operator, invoices: &Ledger) -> Vec<Server> {
    let await_invoice_of = |service: &str| {
        let before = invoices.lock().len();
        let has_billed = || invoices.lock()[before..].iter().any(|invoice| invoice.billed_by == service);
        await_that(&format!("{service} forwards an order"), has_billed);
    };
    let mut servers: Vec<_> = SERVICES.iter().map(|service| recipes.start(service, 0)).collect();
    SERVICES.into_iter().for_each(await_invoice_of);
    let has_celery =
        || operator.run_line("clients --group billing").expect(0).stdout.contains("billing-worker");
    assert!(has_celery());
    let script =
        format!("import billing_worker\nfor _ in range({REMINDERS}): billing_worker.remind.delay('k')");
    run(recipes.python().args(["-c", &script])).expect(0);
    let mut migration = None;
    for round in 0..10 {
        if round == 4 {
            migration = Some(operator.background(&["topic", "migrate", "orders", "--to", "b"]));
        }
        let service = SERVICES[round % SERVICES.len()];
        servers.remove(0).terminate();
        // The exit code does not show that a child was killed, but its registration remains.
        assert!(service != "celery" || !has_celery(), "a child of Celery has not closed its client");
        servers.push(recipes.start(service, round));
        await_invoice_of(service);
    }
    migration.unwrap().wait().expect(0);
    SERVICES.into_iter().for_each(await_invoice_of);
    servers
}

#[test]
fn restarts_and_a_migration_lose_repeat_and_reorder_nothing_and_one_trace_covers_three_languages() {
    prepare();
    let [a, b] = [(); 2].map(|()| KafkaCluster::start(1).unwrap());
    let operator = Operator::new();
    for (name, cluster) in [("a", &a), ("b", &b)] {
        operator.run_line(&format!("cluster add {name} --bootstrap {}", cluster.bootstrap())).expect(0);
    }
    for (topic, group) in [("orders", "billing"), ("invoices", "ledger"), ("reminders", "mailing")] {
        let create = format!("topic create {topic} --cluster a --partitions 12 --register --wait 60s");
        operator.run_line(&create).expect(0);
        operator.run_line(&format!("group add {group} --topic {topic}")).expect(0);
    }
    let recipes = Recipes::build(&operator.registry);

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let zms = Zms::connect(&operator.registry).await.unwrap();
        let (_ledger, invoices) = record(&zms, "ledger").await;
        let (_mailing, reminders) = record(&zms, "mailing").await;
        let (running, stop) = tokio::sync::oneshot::channel();
        let sending = tokio::spawn(send_orders(zms.clone(), stop));
        let servers = block_in_place(|| restart_in_turn(&recipes, &operator, &invoices));
        drop(running);
        let mut sent = usize::try_from(sending.await.unwrap()).unwrap();

        for probe in ["GET /alive", "GET /ready"] {
            block_in_place(|| await_that(probe, || recipes.request(probe, "").contains(" 200 OK")));
        }

        // A new key goes to any member, so orders are placed until Go has forwarded one.
        let deadline = Instant::now() + TIMEOUT;
        loop {
            assert!(Instant::now() < deadline, "Go forwards no order");
            let customer = format!("customer-{sent}");
            let trace = block_in_place(|| recipes.place_order(&customer));
            sent += 1;
            let find = || invoices.lock().iter().find(|invoice| invoice.key == customer).cloned();
            let invoice = block_in_place(|| await_some("the order's invoice arrives", find));
            assert_eq!(invoice.trace, trace, "through {}", invoice.billed_by);
            if invoice.billed_by == "go" {
                break;
            }
        }
        eventually("every order has an invoice", || invoices.lock().len() >= sent).await;
        block_in_place(|| servers.into_iter().for_each(Server::terminate));
        eventually("the recycled children have flushed", || reminders.lock().len() == REMINDERS).await;
        zms.close(Duration::from_secs(30)).await.unwrap();

        let mut next = BTreeMap::new();
        for invoice in invoices.lock().iter() {
            let expected = next.entry(invoice.key.clone()).or_insert(0);
            assert_eq!(invoice.value, expected.to_string(), "key {} by {}", invoice.key, invoice.billed_by);
            *expected += 1;
        }
        assert_eq!(invoices.lock().len(), sent);
    });
}
