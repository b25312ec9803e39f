package audit

import (
	"fmt"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	auditinternal "k8s.io/apiserver/pkg/apis/audit"
	"k8s.io/apiserver/pkg/audit"
)

// CheckFields names the unknown and repeated fields of a policy. Upstream's reader drops them, and
// a rule without its misspelt condition matches every request. What is no policy passes.
func CheckFields(policy []byte) error {
	_, _, err := serializer.NewCodecFactory(audit.Scheme, serializer.EnableStrict).UniversalDecoder().Decode(policy, nil, &auditinternal.Policy{})
	if strict, ok := runtime.AsStrictDecodingError(err); ok {
		return fmt.Errorf("%w: it is ignored, so a rule may match more than intended", utilerrors.NewAggregate(strict.Errors()))
	}
	return nil
}
