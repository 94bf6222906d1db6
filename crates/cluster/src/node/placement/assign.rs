//! Assigns shards to nodes as evenly as possible, at the lowest cost.

/// The cost of an uneven load. It exceeds the sum of all other costs.
const LOAD_COST: i64 = 1 << 50;

/// The cost of putting one shard on each node, or `None` where that is not possible.
pub(super) type Costs = Vec<Option<i64>>;

/// Returns `count` nodes for each shard, or fewer if fewer are possible. The loads are as even as
/// possible, and among such assignments this one has the lowest cost.
///
/// This is a minimum-cost flow. Each place is filled along the cheapest chain of reassignments.
pub(super) fn assign(shards: &[Costs], count: usize) -> Vec<Vec<usize>> {
    let mut chosen = vec![Vec::new(); shards.len()];
    let mut loads = vec![0; shards.first().map_or(0, Vec::len)];
    for shard in (0..shards.len()).flat_map(|shard| std::iter::repeat_n(shard, count)) {
        let chains = chains(shards, &chosen, shard);
        let total = |node: usize| Some((chains[node]?.cost + loads[node] * LOAD_COST, node));
        let Some((_, mut node)) = (0..loads.len()).filter_map(total).min() else { continue };
        loads[node] += 1;
        while let Some(Chain { shard, from, .. }) = chains[node] {
            chosen[shard].push(node);
            let Some(from) = from else { break };
            chosen[shard].retain(|it| *it != from);
            node = from;
        }
    }
    chosen
}

/// The last step of the cheapest chain that adds a shard to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Chain {
    cost: i64,
    shard: usize,
    /// The node that the shard leaves, which receives another one.
    from: Option<usize>,
}

/// Returns the cheapest chain to each node that starts with one more place for `first`.
fn chains(shards: &[Costs], chosen: &[Vec<usize>], first: usize) -> Vec<Option<Chain>> {
    let mut chains: Vec<Option<Chain>> = vec![None; shards[first].len()];
    let extend = |chains: &mut [Option<Chain>], so_far: i64, shard: usize, from| {
        for (node, cost) in shards[shard].iter().enumerate() {
            if let Some(cost) = cost.map(|cost| so_far + cost)
                && !chosen[shard].contains(&node)
                && chains[node].is_none_or(|best| cost < best.cost)
            {
                chains[node] = Some(Chain { cost, shard, from });
            }
        }
    };
    extend(&mut chains, 0, first, None);
    // A chain visits each node at most once.
    for _ in 0..chains.len() {
        let before = chains.clone();
        for (shard, nodes) in chosen.iter().enumerate() {
            for from in nodes.iter().copied() {
                if let Some((chain, saved)) = chains[from].zip(shards[shard][from]) {
                    extend(&mut chains, chain.cost - saved, shard, Some(from));
                }
            }
        }
        if chains == before {
            break;
        }
    }
    chains
}
