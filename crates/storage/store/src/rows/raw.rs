//! Reads undecoded rows with their ids, for scrubs.

use bytes::Bytes;
use conversation::projection::{ClusteringKey, Kind, Partition, RowId, StampedRow};
use conversation::scrub::{PAGE_ROWS, RowQuery};
use wire::Position;

use super::{ROWS_MAX, Rows, decode_error};
use crate::contract::StoreError;
use crate::row_keys;

pub(super) async fn read(
    rows: &impl Rows,
    query: &RowQuery,
) -> Result<Vec<StampedRow>, StoreError> {
    let row = |id, value| StampedRow { id, stamp: Position::default(), value };
    let with_id = |(kind, value): (Kind, Bytes)| {
        let id = RowId::from_value(kind, &value).ok_or_else(|| decode_error(rows, kind))?;
        Ok(row(id, value))
    };
    match query {
        RowQuery::One(id) => {
            Ok(rows.row(id).await?.map(|value| row(id.clone(), value)).into_iter().collect())
        }
        RowQuery::State(id, kind) => {
            rows.rows_of(*id, &[*kind]).await?.into_iter().map(with_id).collect()
        }
        RowQuery::Range { kind, bucket, keys } => {
            let found = rows.range_by_key(*kind, bucket, keys.clone(), PAGE_ROWS).await?;
            found.into_iter().map(|value| with_id((*kind, value))).collect()
        }
        RowQuery::Changes { id, from_ver } => {
            let (kind, bucket) = (Kind::Change, Partition::bucket(*id, *from_ver));
            let vers = *from_ver..=Partition::last_of_bucket(*from_ver);
            let found = rows.range_by_number(kind, &bucket, vers, PAGE_ROWS).await?;
            let id =
                |ver| RowId { partition: bucket.clone(), kind, key: ClusteringKey::Number(ver) };
            Ok(found.into_iter().map(|(ver, value)| row(id(ver), value)).collect())
        }
        RowQuery::Sends(id, user) => {
            let (kind, partition) = (Kind::Dedupe, Partition::Sender(*id, user.clone()));
            let keys = rows.keys(kind, &partition, ROWS_MAX).await?;
            let keys = keys.into_iter().map(|key| ClusteringKey::Encoded(key.into()));
            let ids = keys.map(|key| RowId { partition: partition.clone(), kind, key });
            Ok(ids.map(|id| row(id, Bytes::new())).collect())
        }
        RowQuery::AllSends(id) => {
            let (kind, all) = (Kind::Dedupe, Partition::Conversation(*id));
            let parse = |rest: Vec<u8>| {
                let cell_key = [row_keys::prefix(kind, &all), rest].concat();
                let (partition, _, key) =
                    row_keys::parse(&cell_key).ok_or_else(|| decode_error(rows, kind))?;
                let key = ClusteringKey::Encoded(key.into());
                Ok(row(RowId { partition, kind, key }, Bytes::new()))
            };
            rows.keys(kind, &all, ROWS_MAX).await?.into_iter().map(parse).collect()
        }
    }
}
