//! Counters by topic or consumer group, of which there may be very many: only the largest have a figure of their own, all others
//! share one.
//!
//! Which names are the largest changes over time, and still a counter must never go back. So each increase is added to the figure
//! under which the name is shown at that time, its own or the shared one, and stays there.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

/// How many names have a figure of their own.
pub(super) const NAMES_TOLD: usize = 50;
/// The label of all others together. No topic and no consumer group can have it.
pub(super) const OTHERS: &str = "(others)";

/// See the module's description. A name has `N` figures; the first one says how large it is.
#[derive(Debug)]
pub(super) struct Top<K, const N: usize> {
    known: HashMap<K, Known<N>>,
    others: [u64; N],
}

#[derive(Debug, Clone, Copy)]
struct Known<const N: usize> {
    total: [u64; N],
    told: [u64; N],
}

impl<K, const N: usize> Default for Top<K, N> {
    fn default() -> Self {
        Top {
            known: HashMap::new(),
            others: [0; N],
        }
    }
}

impl<K: Eq + Hash + Ord + Clone, const N: usize> Top<K, N> {
    /// Takes the totals of all names, and returns the figures to show: of the `max` largest, and of all others together.
    pub(super) fn tell(
        &mut self,
        mut totals: Vec<(K, [u64; N])>,
        max: usize,
    ) -> (Vec<(K, [u64; N])>, [u64; N]) {
        totals.sort_unstable_by(|a, b| b.1[0].cmp(&a.1[0]).then_with(|| a.0.cmp(&b.0)));
        let names: HashSet<&K> = totals.iter().map(|(name, _)| name).collect();
        self.known.retain(|name, _| names.contains(name));
        let mut largest = Vec::with_capacity(max.min(totals.len()));
        for (nth, (name, total)) in totals.iter().enumerate() {
            let known = self.known.entry(name.clone()).or_insert(Known {
                total: [0; N],
                told: [0; N],
            });
            let told = match nth < max {
                true => &mut known.told,
                false => &mut self.others,
            };
            for figure in 0..N {
                // A lower total than before means that the name was deleted and created again.
                let new = total[figure].checked_sub(known.total[figure]);
                told[figure] += new.unwrap_or(total[figure]);
            }
            known.total = *total;
            if nth < max {
                largest.push((name.clone(), known.told));
            }
        }
        (largest, self.others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_figure_goes_back_and_none_is_told_twice() {
        let mut top = Top::default();
        let mut before: HashMap<&str, u64> = HashMap::new();
        let rounds = [
            [10, 5, 1],
            [10, 50, 2],
            [11, 50, 100],
            [500, 51, 101],
            [500, 51, 900],
            [500, 51, 900],
        ];
        for totals in rounds {
            let names = ["a", "b", "c"].into_iter();
            let totals: Vec<_> = names.zip(totals.map(|total| [total])).collect();
            let sum: u64 = totals.iter().map(|(_, [total])| total).sum();
            let (largest, [others]) = top.tell(totals, 1);
            assert_eq!(largest.len(), 1);
            for (name, [told]) in largest.into_iter().chain([(OTHERS, [others])]) {
                let known = before.insert(name, told);
                assert!(known.is_none_or(|known| known <= told), "{name}");
            }
            assert_eq!(before.values().sum::<u64>(), sum);
        }
    }

    #[test]
    fn a_name_that_comes_again_counts_on() {
        let mut top = Top::default();
        assert_eq!(top.tell(vec![("a", [7, 70])], 5).0, [("a", [7, 70])]);
        assert_eq!(top.tell(vec![("a", [2, 20])], 5).0, [("a", [9, 90])]);
        assert_eq!(top.tell(Vec::new(), 5).0, []);
    }
}
