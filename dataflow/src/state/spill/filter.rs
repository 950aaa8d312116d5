//! A split-block Bloom filter, which tests a key in one cache line.

use rarog_columns::cpu::prefetch;

/// Gives about 0.13 % false positives, each of which reads a page.
const BITS_PER_KEY: usize = 16;
const BUCKET_BYTES: usize = 32;
const SALTS: [u32; 8] =
    [0x47b6_137b, 0x4497_4d91, 0x8824_ad5b, 0xa2b7_289d, 0x7054_95c7, 0x2df1_424b, 0x9efc_4947, 0x5c6b_fb31];

pub struct BloomFilter {
    /// Never empty.
    buckets: Vec<FilterBucket>,
}

/// Aligned, so that it does not span two cache lines.
#[derive(Clone, Copy, Default)]
#[repr(align(32))]
pub struct FilterBucket([u32; 8]);

impl FilterBucket {
    #[inline]
    pub fn may_contain(&self, probe: &FilterProbe) -> bool {
        self.0.iter().zip(&probe.bits.0).fold(0, |missing, (word, bit)| missing | (!word & bit)) == 0
    }
}

/// A key with what all filters need of it.
pub struct FilterProbe {
    bits: FilterBucket,
    pub key: u128,
    hash: u64,
}

impl FilterProbe {
    pub fn new(key: u128) -> FilterProbe {
        let hash = BloomFilter::hash(key);
        FilterProbe { bits: FilterBucket(bits(hash)), key, hash }
    }
}

impl BloomFilter {
    /// Returns the serialized size of a filter for this many keys.
    pub fn bytes_for(keys: usize) -> usize {
        (keys * BITS_PER_KEY).div_ceil(8 * BUCKET_BYTES).max(1) * BUCKET_BYTES
    }

    /// The two halves of a key are independent hashes, but neighbouring keys share their leading bits.
    #[inline]
    pub fn hash(key: u128) -> u64 {
        let mixed = u128::from(key as u64 ^ (key >> 64) as u64) * 0x9e37_79b9_7f4a_7c15;
        mixed as u64 ^ (mixed >> 64) as u64
    }

    pub fn new(hashes: &[u64]) -> BloomFilter {
        let mut filter =
            BloomFilter { buckets: vec![FilterBucket::default(); BloomFilter::bytes_for(hashes.len()) / BUCKET_BYTES] };
        for &hash in hashes {
            let bucket = filter.bucket(hash);
            for (word, bit) in filter.buckets[bucket].0.iter_mut().zip(bits(hash)) {
                *word |= bit;
            }
        }
        filter
    }

    #[inline]
    fn bucket(&self, hash: u64) -> usize {
        (((hash >> 32) * self.buckets.len() as u64) >> 32) as usize
    }

    /// Returns the bucket of a key, and starts to load it.
    #[inline]
    pub fn prefetch(&self, probe: &FilterProbe) -> &FilterBucket {
        let bucket = &self.buckets[self.bucket(probe.hash)];
        prefetch(bucket);
        bucket
    }

    pub fn write(&self, into: &mut Vec<u8>) {
        into.extend(self.buckets.iter().flat_map(|bucket| bucket.0).flat_map(|word| word.to_le_bytes()));
    }

    pub fn read(bytes: &[u8]) -> Option<BloomFilter> {
        let (buckets, rest) = bytes.as_chunks::<BUCKET_BYTES>();
        let bucket = |bytes: &[u8; BUCKET_BYTES]| std::array::from_fn(|at| u32::from_le_bytes(bytes.as_chunks().0[at]));
        (!buckets.is_empty() && rest.is_empty())
            .then(|| BloomFilter { buckets: buckets.iter().map(bucket).map(FilterBucket).collect() })
    }
}

#[inline]
fn bits(hash: u64) -> [u32; 8] {
    SALTS.map(|salt| 1 << ((hash as u32).wrapping_mul(salt) >> 27))
}
