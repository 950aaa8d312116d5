//! Finds the rules whose `in_network` an address satisfies, with one lookup for each size of network.

use crate::batch::Rows;
use crate::column::Column;
use crate::kernel::Kernel;
use foldhash::HashMap;
use rarog_plan::eval::builtin::places::Network;
use rarog_plan::plan::{Builtin, Expr};
use rarog_plan::value::Value;

/// If a condition tests an address, returns that and the network.
pub fn required_network(condition: &Expr) -> Option<(&Expr, Network)> {
    let Expr::Call(Builtin::InNetwork, args) = condition else { return None };
    let [address, Expr::Const(Value::Str(network))] = &args[..] else { return None };
    Some((address, Network::parse(network)?.truncated()))
}

/// The rules that test one address.
pub struct NetworkIndex {
    subject: Kernel,
    /// One network of each family and prefix length.
    sizes: Vec<Network>,
    rules: HashMap<Network, Vec<u32>>,
}

impl NetworkIndex {
    pub fn new(subject: Kernel) -> NetworkIndex {
        NetworkIndex { subject, sizes: Vec::new(), rules: HashMap::default() }
    }

    pub fn add(&mut self, rule: u32, network: Network) {
        if !self.sizes.iter().any(|size| size.is_sibling_of(&network)) {
            self.sizes.push(network);
        }
        self.rules.entry(network).or_default().push(rule);
    }

    pub fn find(&mut self, rows: &Rows, candidates: &mut [Vec<u32>]) {
        let column = self.subject.eval(rows);
        for row in 0..rows.len() {
            let text = match &column {
                Column::Str(texts) => texts.get(row),
                Column::Any(values) => {
                    if let Value::Str(text) = &values[row] {
                        Some(&**text)
                    } else {
                        None
                    }
                }
                _ => return,
            };
            let Some(address) = text.and_then(|text| text.parse().ok()) else { continue };
            let networks = self.sizes.iter().filter_map(|size| size.sibling_with(address));
            for rule in networks.filter_map(|network| self.rules.get(&network)).flatten() {
                candidates[*rule as usize].push(row as u32);
            }
        }
    }
}
