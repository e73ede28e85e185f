//! Fuzzes the search for blocks in a volume that has no row map.
#![no_main]

use anser_machine::TableId;
use anser_storage::store::salvage::{SalvagePass, SalvageSource, StoreSalvage, VolumeSpan};
use anser_storage::store::{ChunkSource, Manifest, StoreError};
use anser_storage::table::chunk;
use bytes::Bytes;

struct Volume(Vec<u8>);

impl ChunkSource for Volume {
    fn chunks_from(&self, _: TableId, _: u32) -> Result<Vec<Bytes>, StoreError> {
        Ok(Vec::new())
    }
}

impl SalvageSource for Volume {
    fn volume_data(&self, span: &VolumeSpan) -> Option<Vec<u8>> {
        Some(self.0[span.bytes.clone()].to_vec())
    }
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    // The input is the content of two valid chunks, and then follows them as damage.
    let chunks = (0..2).flat_map(|first| chunk::cut(TableId(1), first, input)).flatten();
    let volume = Volume(chunks.chain(input.iter().copied()).collect());
    let mut salvage = StoreSalvage::new(&volume, Manifest::default(), false);
    salvage.add_volume(0, &volume.0);
    salvage.read(&volume, SalvagePass::Complete, |_| Ok::<(), ()>(())).unwrap();
});
