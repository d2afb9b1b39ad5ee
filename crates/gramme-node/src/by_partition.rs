//! A map from partitions to values, stored as an array. Every request looks up its partition several times.

use gramme_core::PartitionId;

pub(crate) struct ByPartition<T>(Vec<Option<T>>);

impl<T> Default for ByPartition<T> {
    fn default() -> Self {
        ByPartition(Vec::new())
    }
}

impl<T> ByPartition<T> {
    pub(crate) fn get(&self, partition: PartitionId) -> Option<&T> {
        self.0.get(usize::from(partition.0))?.as_ref()
    }

    pub(crate) fn get_mut(&mut self, partition: PartitionId) -> Option<&mut T> {
        self.0.get_mut(usize::from(partition.0))?.as_mut()
    }

    pub(crate) fn insert(&mut self, partition: PartitionId, value: T) {
        let index = usize::from(partition.0);
        self.0.resize_with(self.0.len().max(index + 1), || None);
        self.0[index] = Some(value);
    }

    pub(crate) fn remove(&mut self, partition: PartitionId) -> Option<T> {
        self.0.get_mut(usize::from(partition.0))?.take()
    }

    /// Returns the entries in order of partition.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (PartitionId, &T)> {
        self.0
            .iter()
            .zip(0..=u16::MAX)
            .filter_map(|(value, number)| Some((PartitionId(number), value.as_ref()?)))
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flatten()
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.iter().map(|(partition, _)| partition)
    }
}

impl<T> Extend<(PartitionId, T)> for ByPartition<T> {
    fn extend<I: IntoIterator<Item = (PartitionId, T)>>(&mut self, entries: I) {
        entries.into_iter().for_each(|(partition, value)| self.insert(partition, value));
    }
}

impl<T> FromIterator<(PartitionId, T)> for ByPartition<T> {
    fn from_iter<I: IntoIterator<Item = (PartitionId, T)>>(entries: I) -> Self {
        let mut map = ByPartition::default();
        map.extend(entries);
        map
    }
}
