//! What format 7 adds: policies, the AMQP options of exchanges, labels, classic queues, and
//! priorities above 31.

use courant::{
    BindingRule, Broker, Destination, ExchangeExtras, ExchangeKind, ExchangeOptions, Policy,
    PolicyRule, PolicyValue, Properties, QueuePolicies, QueueType, Resource,
};

use super::{policies, taken};
use crate::client::{Client, texts};

/// More messages than a snapshot keeps outside a page.
const COUNT: usize = 100;

fn extras() -> ExchangeExtras {
    let mut extras = ExchangeExtras::default();
    (extras.durable, extras.is_delayed) = (Some(false), true);
    extras.alternate = courant::Name::new(b"missing").ok();
    extras
}

pub(super) async fn write(broker: &Broker, age: &str) {
    let (mut client, name) = (Client::new(broker), format!("{age} classic"));
    let mut rule = PolicyRule::new(age, &format!("^{name}$"));
    rule.settings.push((Policy::find("max_bytes").unwrap(), PolicyValue::Number(1000)));
    client.session.set_policy(rule).await.unwrap();
    client.session.set_policy(PolicyRule::new("deleted", "^$")).await.unwrap();
    assert!(client.session.delete_policy("deleted", false).await.unwrap());
    let mut settings = QueuePolicies::default();
    (settings.queue_type, settings.max_priority) = (QueueType::Classic, 255);
    client.session.declare_queue_with(&name, &settings).await.unwrap();
    let options = ExchangeOptions::of(ExchangeKind::Direct);
    client.session.declare_exchange_with(&name, options, &extras()).await.unwrap();
    let binding = (Resource::Exchange(&name), Resource::Queue(&name), &BindingRule::Key(b"k"));
    client.session.bind_labeled(binding, b"label").await.unwrap();
    let to = client.session.destination(Destination::Queue(&name));
    for (priority, body) in [(40, &b"low"[..]), (200, b"high")] {
        let properties = Properties { priority: Some(priority), ..Properties::default() };
        policies::publish(&mut client, to, &properties, &[body; COUNT / 2]).await;
    }
}

pub(super) async fn check(broker: &Broker, age: &str) {
    let (client, name) = (Client::new(broker), format!("{age} classic"));
    let applied = client.session.applied_policies(&name).unwrap();
    assert_eq!(
        (applied.settings.max_bytes, &*applied.sources["max_bytes"].name),
        (Some(1000), age)
    );
    assert_eq!(client.session.policies().unwrap().len(), 2);
    assert_eq!(client.session.probe_exchange(&name).unwrap().0, extras());
    let binding = (Resource::Exchange(&name), Resource::Queue(&name), &BindingRule::Key(b"k"));
    assert_eq!(client.session.binding_labels(binding).unwrap(), [b"label"[..].into()]);
    assert_eq!(client.session.inspect(&name).unwrap().bytes, 350);
    let expected = [["high"; COUNT / 2], ["low"; COUNT / 2]].concat();
    assert_eq!(texts(&taken(broker, &name, COUNT).await), expected);
}
