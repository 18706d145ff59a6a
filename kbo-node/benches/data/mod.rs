//! Record batches of Kafka for benchmarks.

/// The next pseudorandom number (xorshift).
pub(crate) fn random(seed: &mut u64) -> u64 {
    *seed ^= *seed << 13;
    *seed ^= *seed >> 7;
    *seed ^= *seed << 17;
    *seed
}

/// Records like those of real applications: JSON with ids and amounts. About half of it can be compressed.
pub(crate) fn json(offset: i64, count: i64, seed: &mut u64) -> Vec<u8> {
    let mut records: Vec<u8> = Vec::new();
    for n in 0..count {
        let (order, customer, amount) = (random(seed), random(seed) % 100_000, random(seed) % 1_000_000);
        let record = format!(
            "{{\"order\":\"{order:016x}\",\"customer\":{customer},\"amount\":{amount},\"currency\":\"EUR\",\"seq\":{},\"token\":\"{:016x}{:016x}\"}}",
            offset + n,
            random(seed),
            random(seed)
        );
        records.extend(record.as_bytes());
    }
    records
}

/// A batch with `count` records, from `offset` on.
pub(crate) fn batch(offset: i64, count: i32, records: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(records.len() + 61);
    bytes.extend(offset.to_be_bytes());
    bytes.extend(i32::try_from(records.len() + 49).unwrap().to_be_bytes());
    bytes.extend(3_i32.to_be_bytes());
    bytes.push(2);
    bytes.extend([0; 4]);
    bytes.extend(0_i16.to_be_bytes());
    bytes.extend((count - 1).to_be_bytes());
    bytes.extend([0; 16]);
    bytes.extend([255; 14]);
    bytes.extend(count.to_be_bytes());
    bytes.extend(records);
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}
