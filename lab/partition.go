package lab

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"sync"
)

// isCut reports whether the lab has partitions.
func (s *state) isCut() bool {
	return slices.ContainsFunc(s.Peers, func(p Peer) bool { return p.Cut != 0 })
}

// orderBySide sorts peers by the size of their partition, the largest first: most
// voters are likely there. Of equal ones the partition that was not cut off comes
// first.
func orderBySide(peers []Peer) []Peer {
	size := map[int]int{}
	for _, p := range peers {
		size[p.Cut]++
	}
	out := slices.Clone(peers)
	slices.SortStableFunc(out, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(size[b.Cut], size[a.Cut]), cmp.Compare(a.Cut, b.Cut))
	})
	return out
}

// findReady returns the first in order of the peers whose API says that it is
// ready, for which it needs a quorum; -1 if none does within dialTimeout.
func findReady(ctx context.Context, peers []Peer, dial func(context.Context, Peer) (net.Conn, error)) int {
	ready := make([]bool, len(peers))
	var all sync.WaitGroup
	for i, p := range peers {
		all.Go(func() {
			ready[i] = isReady(ctx, func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx, p) })
		})
	}
	all.Wait()
	return slices.Index(ready, true)
}

func isReady(ctx context.Context, dial func(ctx context.Context, network, addr string) (net.Conn, error)) bool {
	client := http.Client{Timeout: dialTimeout, Transport: &http.Transport{
		DialContext: dial, DisableKeepAlives: true,
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // the lab itself has made the way there
	}}
	return answersOK(ctx, &client, "https://peer/readyz")
}

func answersOK(ctx context.Context, client *http.Client, url string) bool {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return false
	}
	response, err := client.Do(r)
	if err != nil {
		return false
	}
	_ = response.Body.Close() // only the code counts
	return response.StatusCode == http.StatusOK
}
