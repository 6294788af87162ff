//! Parses uncompressed frames of the CQL binary protocol, version 4 (`native_protocol_v4.spec`).

use std::collections::{HashMap, HashSet};
use std::io::{self, Read};

const HEADER_BYTES: usize = 9;
const RESULT: u8 = 0x08;
const PREPARE: u8 = 0x09;
const EXECUTE: u8 = 0x0a;
const BATCH: u8 = 0x0d;
const WARNING_FLAG: u8 = 0x08;
const VALUES_FLAG: usize = 0x01;
/// `QUORUM`, `ALL`, `EACH_QUORUM` and `SERIAL`.
const CROSS_REGION_LEVELS: [usize; 4] = [4, 5, 7, 8];

/// A frame, including its header.
pub(super) struct Frame(pub(super) Vec<u8>);

/// A prepared statement.
pub(super) struct Statement {
    /// The operation and the table, such as `write shard_log`.
    label: String,
    is_conditional: bool,
    /// The positions of the partition key among the bound values.
    key: Vec<usize>,
    /// The positions of the lists from which a query selects its partitions.
    key_lists: Vec<usize>,
}

/// A request that executes one or more prepared statements.
pub(super) struct Execution {
    /// The label of each statement, with the partitions that no earlier one has accessed.
    pub(super) statements: Vec<(String, usize)>,
    pub(super) round_trips: usize,
}

impl Frame {
    pub(super) fn read(from: &mut impl Read) -> io::Result<Self> {
        let mut bytes = vec![0; HEADER_BYTES];
        from.read_exact(&mut bytes)?;
        let length = Body(&bytes[5..]).number(4).expect("the header ends with the length");
        bytes.resize(HEADER_BYTES + length, 0);
        from.read_exact(&mut bytes[HEADER_BYTES..])?;
        Ok(Self(bytes))
    }

    pub(super) fn stream(&self) -> u16 {
        u16::from_be_bytes([self.0[2], self.0[3]])
    }

    pub(super) fn has_warning(&self) -> bool {
        self.0[1] & WARNING_FLAG != 0
    }

    pub(super) fn text_to_prepare(&self) -> Option<String> {
        Some(String::from_utf8_lossy(self.body(PREPARE)?.bytes(4)?).into_owned())
    }

    /// Returns the statement and its ID from the response to a `PREPARE` of `text`. Returns `None`
    /// for the driver's own queries of system tables.
    pub(super) fn prepared(&self, text: &str) -> Option<(Vec<u8>, Statement)> {
        let mut body = self.body(RESULT)?;
        let (_kind, id, _flags_and_columns) = (body.take(4)?, body.bytes(2)?, body.take(8)?);
        let key = (0..body.number(4)?).map(|_| body.number(2)).collect::<Option<_>>()?;
        let (keyspace, table) = text.split_whitespace().find_map(|word| word.split_once('.'))?;
        let label =
            format!("{} {table}", if text.starts_with("SELECT") { "read" } else { "write" });
        let lists = ["sender IN ?", "part IN ?"].into_iter().filter_map(|list| text.find(list));
        let key_lists = lists.map(|at| text[..at].matches('?').count()).collect();
        let statement = Statement { label, is_conditional: text.contains(" IF "), key, key_lists };
        (!keyspace.starts_with("system")).then(|| (id.to_vec(), statement))
    }

    pub(super) fn execution(&self, prepared: &HashMap<Vec<u8>, Statement>) -> Option<Execution> {
        let mut bound = Vec::new();
        let level = if let Some(mut body) = self.body(EXECUTE) {
            let (id, level, flags) = (body.bytes(2)?, body.number(2)?, body.number(1)?);
            let values = if flags & VALUES_FLAG == 0 { Vec::new() } else { body.values()? };
            bound.push((prepared.get(id)?, values));
            level
        } else {
            let mut body = self.body(BATCH)?;
            let (_batch_type, statements) = (body.take(1)?, body.number(2)?);
            for _ in 0..statements {
                let (_is_prepared, id) = (body.take(1)?, body.bytes(2)?);
                bound.push((prepared.get(id)?, body.values()?));
            }
            body.number(2)?
        };
        let (first, mut seen) = (bound.first()?.0, HashSet::new());
        let statements = bound.iter().map(|(it, values)| {
            let key: Vec<_> = it.key.iter().map(|&at| values[at]).collect();
            let lists = it.key_lists.iter().filter_map(|&at| Body(values[at]).number(4));
            let partitions = if seen.insert((&it.label, key)) { lists.product() } else { 0 };
            (it.label.clone(), partitions)
        });
        Some(Execution {
            statements: statements.collect(),
            round_trips: usize::from(CROSS_REGION_LEVELS.contains(&level))
                + usize::from(first.is_conditional),
        })
    }

    fn body(&self, opcode: u8) -> Option<Body<'_>> {
        (self.0[4] == opcode).then(|| Body(&self.0[HEADER_BYTES..]))
    }
}

struct Body<'a>(&'a [u8]);

impl<'a> Body<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn number(&mut self, width: usize) -> Option<usize> {
        Some(self.take(width)?.iter().fold(0, |number, &byte| number << 8 | usize::from(byte)))
    }

    /// Reads a length of `width` bytes and its content. A negative length means null.
    fn bytes(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = self.number(width)?;
        self.take(if i32::try_from(length).is_ok() { length } else { 0 })
    }

    fn values(&mut self) -> Option<Vec<&'a [u8]>> {
        (0..self.number(2)?).map(|_| self.bytes(4)).collect()
    }
}
