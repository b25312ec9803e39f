package clusterset

import "fmt"

// The bounds of one catalog, in bytes as estimateCost counts them: a linked mesh must not fill this one's memory, nor
// its store. A namespace gets a part, so that one tenant cannot crowd out the others.
const (
	maxEntry, maxCatalog, maxEntries = 16 << 20, 256 << 20, 10000
	namespacePart                    = 4
	sliceCost                        = 8 << 10 // each becomes an object in the store
	recordCost                       = 64      // of one port at one address, in the DNS and the proxy of each machine
)

var errCatalogTooLarge = fmt.Errorf("a link carries at most %d Services and Deployments and %d MiB in total; each namespace is limited to 1/%d of that, and each object to %d MiB",
	maxEntries, maxCatalog>>20, namespacePart, maxEntry>>20)

// estimateCost returns how many bytes raw may take when it is decoded. The three of "{}," can be a Container of 400.
func estimateCost(raw []byte) int {
	const perElement, perObject = 512, 128
	var open []byte
	cost, inString := len(raw), false
	for i := 0; i < len(raw); i++ {
		switch c := raw[i]; {
		case c == '"':
			inString = !inString
		case c == '\\':
			i++
		case inString:
		case c == '{':
			open, cost = append(open, c), cost+perObject
		case c == '[':
			open, cost = append(open, c), cost+perElement
		case len(open) == 0:
		case c == '}' || c == ']':
			open = open[:len(open)-1]
		case c == ',' && open[len(open)-1] == '[':
			cost += perElement
		}
	}
	return cost
}

// budget sums up the entries of one catalog. Sender and reader keep the same.
type budget struct {
	costs map[item]int
	used  map[string]usage // by namespace; "": of all
}

type usage struct{ entries, cost int }

func newBudget() *budget { return &budget{map[item]int{}, map[string]usage{}} }

// chargeEntry puts e, whose JSON has that cost, in the place of the item's former entry. If it does not fit, the item has none.
func (b *budget) chargeEntry(e entry, cost int) (fits bool) {
	if was, had := b.costs[e.item]; had {
		b.addUsage(e.Key.Namespace, usage{-1, -was})
		delete(b.costs, e.item)
	}
	if e.isGone() {
		return true
	}
	if e.Export != nil {
		for _, s := range e.Export.Slices {
			cost += sliceCost
			for _, endpoint := range s.Endpoints {
				cost += recordCost * len(s.Ports) * len(endpoint.Addresses)
			}
		}
	}
	all, own := b.used[""], b.used[e.Key.Namespace]
	if cost > maxEntry || all.entries >= maxEntries || all.cost+cost > maxCatalog ||
		own.entries >= maxEntries/namespacePart || own.cost+cost > maxCatalog/namespacePart {
		return false
	}
	b.costs[e.item] = cost
	b.addUsage(e.Key.Namespace, usage{1, cost})
	return true
}

func (b *budget) addUsage(namespace string, more usage) {
	for _, key := range []string{"", namespace} {
		u := b.used[key]
		if b.used[key] = (usage{u.entries + more.entries, u.cost + more.cost}); b.used[key].entries == 0 {
			delete(b.used, key)
		}
	}
}
