package podrest

import (
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

const (
	// All proxied requests of a server may take proxyBytes, those to one namespace half of it. The
	// nodes count as one namespace.
	proxyBytes = 64 << 20
	// requestBytes is about what one takes with its buffers and its answer's header.
	requestBytes = 128 << 10
)

// ProxyBudget bounds the memory of requests to the subresources proxy. It goes by the namespace of
// the target, not by the user: who has a namespace has any number of service accounts. The zero
// value is ready.
type ProxyBudget struct {
	// rewriting is held while the links of a page are rewritten, which takes up to 50 times the page.
	rewriting sync.Mutex

	mu          sync.Mutex // guards the fields below
	taken       int
	byNamespace map[string]int
}

// proxyShare is what one request has of the budget. It is not safe for concurrent use.
type proxyShare struct {
	budget      *ProxyBudget
	namespace   string
	taken       int
	isRewriting bool
}

// takeBytes adds to the share, or returns 429.
func (s *proxyShare) takeBytes(bytes int) error {
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.taken+bytes > proxyBytes || b.byNamespace[s.namespace]+bytes > proxyBytes/2 {
		return apierrors.NewTooManyRequests("proxied requests are using too much of this peer's memory", 1)
	}
	if b.byNamespace == nil {
		b.byNamespace = map[string]int{}
	}
	s.taken, b.taken = s.taken+bytes, b.taken+bytes
	b.byNamespace[s.namespace] += bytes
	return nil
}

// beginRewriting waits until no other page is being rewritten. That waits for no network.
func (s *proxyShare) beginRewriting() {
	s.budget.rewriting.Lock()
	s.isRewriting = true
}

func (s *proxyShare) endRewriting() {
	if s.isRewriting {
		s.isRewriting = false
		s.budget.rewriting.Unlock()
	}
}

func (s *proxyShare) releaseAll() {
	s.endRewriting()
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	b.taken -= s.taken
	if b.byNamespace[s.namespace] == s.taken {
		delete(b.byNamespace, s.namespace)
	} else {
		b.byNamespace[s.namespace] -= s.taken
	}
}
