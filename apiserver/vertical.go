package apiserver

import (
	"iter"

	"k8s.io/apimachinery/pkg/runtime"

	"skein.dev/skein/api/vertical"
)

// newVerticalReader returns what yields the VerticalPodAutoscalers of a namespace from the
// replica. Where there is none that costs one look, whether their kind is defined or not.
func (s *Server) newVerticalReader() (func(namespace string) iter.Seq[runtime.Object], error) {
	kept, err := s.storageOptions.Typed(vertical.Resource().GroupResource(), func() runtime.Object { return &vertical.Autoscaler{} })
	if err != nil {
		return nil, err
	}
	return func(namespace string) iter.Seq[runtime.Object] {
		return kept.Each(s.requestContext, s.cfg.Store.Local(), namespace)
	}, nil
}
