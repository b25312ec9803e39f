package admit

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"
)

// enforceMountableSecrets is the annotation by which a service account limits its pods to the
// Secrets that it lists. It is deprecated, but upstream still enforces it.
const enforceMountableSecrets = "kubernetes.io/enforce-mountable-secrets"

// checkMountableSecrets refuses a new pod, or an ephemeral container, with a Secret that the
// pod's service account does not allow.
func (c Config) checkMountableSecrets(ctx context.Context, a admission.Attributes) error {
	p, _ := a.GetObject().(*corev1.Pod)
	isNew := a.GetOperation() == admission.Create && isResource(a, "", "pods", "")
	if p == nil || p.Spec.ServiceAccountName == "" || !isNew && !isResource(a, "", "pods", "ephemeralcontainers") {
		return nil
	}
	sa, err := c.waitForAccount(ctx, a.GetNamespace(), p.Spec.ServiceAccountName)
	if err != nil {
		return err
	}
	if sa == nil {
		return newMissingAccountError(a, p)
	}
	if isEnforced, _ := strconv.ParseBool(sa.Annotations[enforceMountableSecrets]); !isEnforced {
		return nil
	}
	for _, use := range listSecretUses(p, isNew) {
		if !slices.ContainsFunc(sa.Secrets, func(r corev1.ObjectReference) bool { return r.Name == use.secret }) {
			return newForbidden(a, "%s secret.secretName=%q is not allowed because service account %s does not reference that secret", use.place, use.secret, sa.Name)
		}
	}
	for i, pull := range p.Spec.ImagePullSecrets {
		if isNew && !slices.Contains(sa.ImagePullSecrets, pull) {
			return newForbidden(a, "imagePullSecrets[%d].name=%q is not allowed because service account %s does not reference that imagePullSecret", i, pull.Name, sa.Name)
		}
	}
	return nil
}

// secretUse is a pod's reference to a Secret; place begins upstream's refusal.
type secretUse struct{ place, secret string }

// listSecretUses returns the references that upstream limits: of a pod that is not new, only
// those of its ephemeral containers. Projected volumes are not among them.
func listSecretUses(p *corev1.Pod, isNew bool) (uses []secretUse) {
	add := func(container string, env []corev1.EnvVar, envFrom []corev1.EnvFromSource) {
		for _, e := range env {
			if e.ValueFrom != nil && e.ValueFrom.SecretKeyRef != nil {
				uses = append(uses, secretUse{fmt.Sprintf("%s with envVar %s referencing", container, e.Name), e.ValueFrom.SecretKeyRef.Name})
			}
		}
		for _, e := range envFrom {
			if e.SecretRef != nil {
				uses = append(uses, secretUse{container + " with envFrom referencing", e.SecretRef.Name})
			}
		}
	}
	for _, c := range p.Spec.EphemeralContainers {
		add("ephemeral container "+c.Name, c.Env, c.EnvFrom)
	}
	if !isNew {
		return uses
	}
	for _, v := range p.Spec.Volumes {
		if v.Secret != nil {
			uses = append(uses, secretUse{"volume with", v.Secret.SecretName})
		}
	}
	for _, c := range p.Spec.InitContainers {
		add("init container "+c.Name, c.Env, c.EnvFrom)
	}
	for _, c := range p.Spec.Containers {
		add("container "+c.Name, c.Env, c.EnvFrom)
	}
	return uses
}
