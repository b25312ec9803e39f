package kinds

import (
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"net/netip"
	"slices"
	"strings"

	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/apiserver/registry"
)

// Peer declares the machines of the mesh.
func Peer() registry.Kind {
	k := declareClusterScoped[meshv1.Peer, meshv1.PeerList](meshv1.SchemeGroupVersion, "peers")
	k.Categories = []string{"mesh"}
	k.Columns = append([]metav1.TableColumnDefinition{
		stringColumn("Class", "Whether the peer holds the cluster's state."), stringColumn("Address", "The address that peers dial."),
		stringColumn("Zone", "The failure domain of the peer."), ageColumn(),
	}, showOnlyWide(stringColumn("Server-ID", "The raft server id of the peer's data directory."))...)
	k.Row = typedRow(func(p *meshv1.Peer) []any {
		return []any{
			string(p.Spec.Class), cmp.Or(strings.Join(p.Spec.Addresses, ","), none), cmp.Or(p.Spec.Zone, none),
			formatAge(p.CreationTimestamp), p.Spec.ServerID,
		}
	})
	k.Default = typedDefault(func(p *meshv1.Peer) {
		if p.Spec.Class == "" {
			p.Spec.Class = meshv1.Full
		}
		if p.Spec.Port == 0 {
			p.Spec.Port = 6443
		}
	})
	setGenerationStrategy(&k, rules[*meshv1.Peer]{
		validate: func(p *meshv1.Peer) field.ErrorList {
			errs := apivalidation.ValidateObjectMeta(&p.ObjectMeta, false, apivalidation.NameIsDNSLabel, field.NewPath("metadata"))
			return append(errs, validatePeer(&p.Spec, field.NewPath("spec"))...)
		},
		validateUpdate: func(p, old *meshv1.Peer) field.ErrorList {
			errs := apivalidation.ValidateObjectMetaUpdate(&p.ObjectMeta, &old.ObjectMeta, field.NewPath("metadata"))
			return append(errs, validatePeer(&p.Spec, field.NewPath("spec"))...)
		},
	}, "Spec")
	return k
}

func validatePeer(s *meshv1.PeerSpec, path *field.Path) (errs field.ErrorList) {
	if classes := []meshv1.Class{meshv1.Full, meshv1.Worker}; !slices.Contains(classes, s.Class) {
		errs = append(errs, field.NotSupported(path.Child("class"), s.Class, classes))
	}
	if len(s.Addresses) == 0 {
		errs = append(errs, field.Required(path.Child("addresses"), "a peer must be reachable"))
	}
	for i, a := range s.Addresses {
		if _, err := netip.ParseAddr(a); err != nil {
			errs = append(errs, field.Invalid(path.Child("addresses").Index(i), a, "must be an IP address"))
		}
	}
	for i, c := range s.PodCIDRs {
		if _, err := netip.ParsePrefix(c); err != nil {
			errs = append(errs, field.Invalid(path.Child("podCIDRs").Index(i), c, "must be a CIDR"))
		}
	}
	if s.MTU != 0 && s.MTU < 576 { // RFC 791
		errs = append(errs, field.Invalid(path.Child("mtu"), s.MTU, "must be at least 576"))
	}
	// In one spelling only, so that equal keys are equal strings.
	if raw, _ := base64.StdEncoding.DecodeString(s.WireGuardKey); s.WireGuardKey != "" && (len(raw) != 32 || base64.StdEncoding.EncodeToString(raw) != s.WireGuardKey) {
		errs = append(errs, field.Invalid(path.Child("wireGuardKey"), s.WireGuardKey, "must be a public key of 32 bytes in base64"))
	}
	if s.Port < 1 || s.Port > 65535 {
		errs = append(errs, field.Invalid(path.Child("port"), s.Port, "must be between 1 and 65535"))
	}
	if raw, err := hex.DecodeString(s.Fingerprint); err != nil || len(raw) != 32 {
		errs = append(errs, field.Invalid(path.Child("fingerprint"), s.Fingerprint, "must be the hex SHA-256 of a public key"))
	}
	return errs
}
