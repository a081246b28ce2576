//! The faults of nodes. A plan chooses the nodes, and what it waits for until it heals them.

use anyhow::{Context, Result};
use rustix::process::Signal;

use super::clocks;
use super::cluster::Cluster;
use crate::machines;
use crate::nodes::Program;

/// What happens to a node.
#[derive(Debug, Clone)]
pub enum Fault {
    /// It is killed with SIGKILL.
    Kill,
    /// It is shut down with SIGTERM, and must exit cleanly.
    Stop,
    /// It is shut down, and starts with this program.
    Upgrade(Program),
    /// It is killed, and starts with an empty disk.
    LostDisk,
    /// It is stopped with SIGSTOP.
    Pause,
    /// The network or the disk of its machine fails. A controller whose disk fails may exit.
    Machine(machines::Fault),
    /// Its wall clock jumps ahead by this many seconds, at most [`clocks::JUMP_MAX`] in either direction.
    Clock(i64),
}

impl Cluster {
    /// Lets a fault happen to these nodes.
    ///
    /// # Errors
    /// A node is not running or does not shut down cleanly, or the cluster lacks the equipment.
    pub fn inject(&mut self, ids: &[i32], fault: &Fault) -> Result<()> {
        // Otherwise, the last node could notice the death of the first one.
        if matches!(fault, Fault::Kill) {
            for id in ids {
                self.nodes[*id].signal(Signal::KILL)?;
            }
        }

        for id in ids.iter().copied() {
            match fault {
                Fault::Kill => self.nodes[id].kill(),
                Fault::Stop => self.nodes[id].stop()?,
                Fault::Upgrade(program) => {
                    self.nodes[id].stop()?;
                    self.nodes[id].program = program.clone();
                }
                Fault::LostDisk => {
                    self.nodes[id].kill();
                    self.erase_disk(id)?;
                    self.nodes.format(id)?;
                }
                Fault::Pause => self.nodes[id].signal(Signal::STOP)?,
                Fault::Machine(fault) => self.set_machine(id, *fault, true)?,
                Fault::Clock(seconds) => clocks::set(&self.nodes[id], *seconds)?,
            }
        }

        Ok(())
    }

    /// Ends a fault. If it has ended the nodes, this starts them and waits until they listen.
    ///
    /// # Errors
    /// A node does not start, or is not running although it should.
    pub fn heal(&mut self, ids: &[i32], fault: &Fault) -> Result<()> {
        let mut each = ids.iter().copied();
        match fault {
            Fault::Kill | Fault::Stop | Fault::Upgrade(_) | Fault::LostDisk => {
                self.start_nodes(ids)
            }
            Fault::Pause => each.try_for_each(|id| self.nodes[id].signal(Signal::CONT)),
            Fault::Machine(fault) => each.try_for_each(|id| self.set_machine(id, *fault, false)),
            Fault::Clock(_) => each.try_for_each(|id| clocks::set(&self.nodes[id], 0)),
        }
    }

    /// Starts a node again if it has exited. One whose disk has failed may do so only once the disk works again.
    ///
    /// # Errors
    /// It does not start.
    pub fn keep_running(&mut self, id: i32) -> Result<()> {
        if self.nodes[id].is_running() {
            return Ok(());
        }

        self.start_nodes(&[id])
    }

    fn set_machine(&self, id: i32, fault: machines::Fault, fails: bool) -> Result<()> {
        let machine = self.machines.get(&id).context("the node has no machine")?;
        let others = self.machines.iter().filter(|(other, _)| **other != id);
        let others: Vec<_> = others.map(|(_, other)| other).collect();
        machine.set(fault, fails, &others)
    }
}
