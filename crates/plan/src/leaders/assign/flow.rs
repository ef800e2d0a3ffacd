//! Minimum-cost flow with convex arc costs, by the primal-dual method.
//!
//! Every node has a *potential* (its dual variable) and an *excess* (flow that it has yet to pass
//! on). The *reduced cost* of a residual edge from `u` to `v` is
//! `cost + potential(u) - potential(v)`. A flow is optimal if no reduced cost is negative and no
//! node has an excess.
//!
//! The caller supplies an initial flow and potentials with no negative reduced cost. The solver
//! keeps that invariant while it routes the excess flow, so a good initial flow leaves little work.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

#[derive(Clone, Copy, Default)]
pub(super) struct Node {
    /// The flow that this node has yet to pass on: its supply plus inflow minus outflow. A negative
    /// value is a deficit, meaning that the node still needs flow.
    pub(super) excess: i64,
    pub(super) potential: i64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Arc {
    pub(super) tail: u32,
    pub(super) head: u32,
    pub(super) flow: u32,
    pub(super) capacity: u32,
    /// The cost of the next unit of flow.
    pub(super) cost: i64,
    /// The amount by which `cost` rises with each unit of flow sent through this arc.
    pub(super) slope: i64,
}

#[derive(Default)]
pub(super) struct Network {
    pub(super) nodes: Vec<Node>,
    pub(super) arcs: Vec<Arc>,
}

impl Network {
    pub(super) fn add_node(&mut self, excess: i64, potential: i64) -> usize {
        self.nodes.push(Node { excess, potential });
        self.nodes.len() - 1
    }

    /// Adds an arc from node `tail` to node `head`, and moves `arc.flow` units of flow between
    /// them.
    pub(super) fn add_arc(&mut self, tail: usize, head: usize, arc: Arc) {
        self.nodes[tail].excess -= i64::from(arc.flow);
        self.nodes[head].excess += i64::from(arc.flow);
        self.arcs.push(Arc {
            tail: tail as u32,
            head: head as u32,
            ..arc
        });
    }

    /// Reverses the flow network, so that the solver searches from the opposite end. Every arc
    /// changes direction, and supply and demand swap. Reduced costs and optimal flows are
    /// unaffected.
    pub(super) fn reverse(&mut self) {
        for node in &mut self.nodes {
            node.excess = -node.excess;
            node.potential = -node.potential;
        }
        for arc in &mut self.arcs {
            std::mem::swap(&mut arc.tail, &mut arc.head);
        }
    }

    /// Routes flow from the nodes with a surplus to the nodes with a deficit, at minimum cost.
    ///
    /// Fails if some surplus cannot be routed. The error has one flag per node, and marks the nodes
    /// that are reachable from the remaining surplus. Those nodes form one side of a minimum cut.
    pub(super) fn solve(&mut self) -> Result<(), Vec<bool>> {
        if self.nodes.iter().all(|node| node.excess == 0) {
            return Ok(());
        }
        let mut solver = Solver::new(self);
        while !solver.sources.is_empty() {
            solver.update_potentials()?;
            solver.push_flow();
        }
        Ok(())
    }
}

/// An edge of the residual graph: the forward or backward direction of an arc. The edge holds a
/// copy of its destination and cost, so that graph searches read memory sequentially.
#[derive(Clone, Copy, Default)]
struct Edge {
    head: u32,
    arc: u32,
    /// The cost of sending one more unit of flow, or [`INFINITE`] if the edge has no capacity left.
    cost: i64,
}

const INFINITE: i64 = i64::MAX;

struct Solver<'a> {
    nodes: &'a mut [Node],
    arcs: &'a mut [Arc],
    /// The edges that leave node `n` are `edges[first_edge[n]..first_edge[n + 1]]`.
    first_edge: Vec<u32>,
    edges: Vec<Edge>,
    /// For each arc, the indexes in `edges` of its forward and backward residual edges.
    arc_edges: Vec<[u32; 2]>,
    /// The nodes that still have surplus flow to send.
    sources: Vec<usize>,
    /// The number of nodes that still need to receive flow.
    deficits: usize,
    // Search state, kept here to reuse its memory.
    distances: Vec<i64>,
    /// For each node, whether the search for an augmenting path must skip it. The search skips
    /// source nodes, known dead ends and nodes already on the current path.
    closed: Vec<bool>,
    next_edge: Vec<u32>,
    pending: Vec<usize>,
}

impl<'a> Solver<'a> {
    fn new(Network { nodes, arcs }: &'a mut Network) -> Self {
        let mut first_edge = vec![0; nodes.len() + 1];
        for arc in arcs.iter() {
            first_edge[arc.tail as usize + 1] += 1;
            first_edge[arc.head as usize + 1] += 1;
        }
        for node in 0..nodes.len() {
            first_edge[node + 1] += first_edge[node];
        }

        let mut next_edge = first_edge.clone();
        let mut allocate = |node: u32| {
            next_edge[node as usize] += 1;
            next_edge[node as usize] - 1
        };
        let mut solver = Self {
            arc_edges: arcs
                .iter()
                .map(|arc| [allocate(arc.tail), allocate(arc.head)])
                .collect(),
            edges: vec![Edge::default(); 2 * arcs.len()],
            sources: (0..nodes.len())
                .filter(|&node| nodes[node].excess > 0)
                .collect(),
            deficits: nodes.iter().filter(|node| node.excess < 0).count(),
            distances: vec![INFINITE; nodes.len()],
            closed: vec![false; nodes.len()],
            pending: Vec::with_capacity(nodes.len()),
            first_edge,
            next_edge,
            nodes,
            arcs,
        };

        for arc in 0..solver.arcs.len() {
            solver.refresh_edges(arc);
        }
        solver
    }

    fn refresh_edges(&mut self, index: usize) {
        let arc = self.arcs[index];
        let [forward, backward] = self.arc_edges[index];
        let edge = |head, is_open, cost| Edge {
            head,
            arc: index as u32,
            cost: if is_open { cost } else { INFINITE },
        };
        self.edges[forward as usize] = edge(arc.head, arc.flow < arc.capacity, arc.cost);
        self.edges[backward as usize] = edge(arc.tail, arc.flow > 0, arc.slope - arc.cost);
    }

    /// Follows `edge` from its source node, `tail`. Returns the destination node and the edge's
    /// reduced cost, or `None` if the edge has no capacity left. The reduced cost is
    /// `cost + potential(tail) - potential(destination)`.
    fn follow(&self, tail: usize, edge: u32) -> Option<(usize, i64)> {
        let Edge { head, cost, .. } = self.edges[edge as usize];
        if cost == INFINITE {
            return None;
        }

        let head = head as usize;
        let reduced_cost = cost + self.nodes[tail].potential - self.nodes[head].potential;
        Some((head, reduced_cost))
    }

    /// Updates the node potentials so that the cheapest paths from surplus nodes to deficit nodes
    /// have zero reduced cost. Dijkstra's algorithm finds each node's distance from the surplus
    /// nodes, and that distance is added to the node's potential.
    ///
    /// Fails if no deficit node is reachable. The error marks the nodes that the search reached.
    fn update_potentials(&mut self) -> Result<(), Vec<bool>> {
        self.distances.fill(INFINITE);
        for &source in &self.sources {
            self.distances[source] = 0;
        }
        // Most reduced costs are zero. Nodes at the current distance therefore bypass the heap.
        self.pending.clone_from(&self.sources);
        let mut heap = BinaryHeap::new();
        let mut distance = 0;
        let mut found = 0;
        while found < self.deficits {
            let Some(node) = self.pending.pop() else {
                let Some(Reverse((next, node))) = heap.pop() else {
                    break;
                };
                if next == self.distances[node] {
                    distance = next;
                    self.pending.push(node);
                }
                continue;
            };

            found += usize::from(self.nodes[node].excess < 0);
            for edge in self.first_edge[node]..self.first_edge[node + 1] {
                let Some((head, cost)) = self.follow(node, edge) else {
                    continue;
                };
                debug_assert!(cost >= 0, "negative reduced cost");
                if distance + cost < self.distances[head] {
                    self.distances[head] = distance + cost;
                    match cost {
                        0 => self.pending.push(head),
                        _ => heap.push(Reverse((distance + cost, head))),
                    }
                }
            }
        }

        if found == 0 {
            return Err(self.distances.iter().map(|&own| own != INFINITE).collect());
        }
        for (node, &own) in self.nodes.iter_mut().zip(&self.distances) {
            node.potential += own.min(distance);
        }
        Ok(())
    }

    /// Sends flow along the cheapest augmenting paths, which are those of zero reduced cost.
    ///
    /// One depth-first search finds the paths, and never retries an edge that it has rejected. It
    /// finds at least one path but may miss others, which a later call handles. On leader
    /// assignment networks, this method scans less than half as many edges as Dinic's algorithm.
    fn push_flow(&mut self) {
        self.closed.fill(false);
        for &source in &self.sources {
            self.closed[source] = true;
        }
        self.next_edge.copy_from_slice(&self.first_edge);

        let mut sources = std::mem::take(&mut self.sources);
        sources.retain(|&source| {
            while self.nodes[source].excess > 0 && self.augment(source) {}
            self.nodes[source].excess > 0
        });
        self.sources = sources;
    }

    /// Sends one unit of flow from `source` to a node that needs flow. Returns whether a path was
    /// found.
    fn augment(&mut self, source: usize) -> bool {
        // `pending` holds the nodes of the path, each of which continues through its `next_edge`.
        self.pending.clear();
        let mut node = source;
        while self.nodes[node].excess >= 0 {
            let edge = self.next_edge[node];
            if edge == self.first_edge[node + 1] {
                let Some(previous) = self.pending.pop() else {
                    return false;
                };
                node = previous;
            } else if let Some((head, 0)) = self.follow(node, edge)
                && !self.closed[head]
            {
                self.closed[node] = true;
                self.pending.push(node);
                node = head;
                continue;
            }
            self.next_edge[node] += 1;
        }

        while let Some(tail) = self.pending.pop() {
            self.closed[tail] = tail == source;
            let index = self.edges[self.next_edge[tail] as usize].arc as usize;
            let arc = &mut self.arcs[index];
            let is_forward = arc.tail as usize == tail;
            if is_forward {
                arc.flow += 1;
                arc.cost += arc.slope;
            } else {
                arc.flow -= 1;
                arc.cost -= arc.slope;
            }
            self.refresh_edges(index);
        }

        self.nodes[source].excess -= 1;
        self.nodes[node].excess += 1;
        self.deficits -= usize::from(self.nodes[node].excess == 0);
        true
    }
}
