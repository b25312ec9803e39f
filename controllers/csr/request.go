package csr

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"slices"
	"strings"
	"time"

	authv1 "k8s.io/api/authorization/v1"
	certv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
)

// The reasons for which a signer refuses a request. Users see them in the
// request's condition.
var (
	errNotPEM        = errors.New("not a PEM-encoded certificate request")
	errOrganization  = errors.New("subject organization is not system:nodes")
	errCommonName    = errors.New("subject common name has no prefix system:node")
	errEmailOrURI    = errors.New("email and URI SANs are not allowed")
	errClientNames   = errors.New("subject alternative names are not allowed in a client certificate of a node")
	errNoServerNames = errors.New("a DNS or IP subjectAltName is required")
	errUsages        = errors.New("usages do not match those of the signer")
	errSignature     = errors.New("the request is not signed with its own key")
)

// ParseRequest decodes the request and checks that it is signed with its own
// key.
func ParseRequest(data []byte) (*x509.CertificateRequest, error) {
	block, _ := pem.Decode(data)
	if block == nil || block.Type != "CERTIFICATE REQUEST" {
		return nil, errNotPEM
	}
	r, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, err //nolint:wrapcheck // its own words reach the user
	}
	if err := r.CheckSignature(); err != nil {
		return nil, errors.Join(errSignature, err)
	}
	return r, nil
}

// hasOnlyUsages reports whether a request asks for the purpose, for digital
// signature, possibly for key encipherment, and for nothing else.
func hasOnlyUsages(have []certv1.KeyUsage, purpose certv1.KeyUsage) bool {
	for _, u := range have {
		if u != purpose && u != certv1.UsageDigitalSignature && u != certv1.UsageKeyEncipherment {
			return false
		}
	}
	return slices.Contains(have, purpose) && slices.Contains(have, certv1.UsageDigitalSignature)
}

// CheckPermitted returns an error if the signer's rules forbid the request:
// https://kubernetes.io/docs/reference/access-authn-authz/certificate-signing-requests/
func CheckPermitted(signer string, r *x509.CertificateRequest, want []certv1.KeyUsage) error {
	node := func() error {
		switch {
		case !slices.Equal(r.Subject.Organization, []string{"system:nodes"}):
			return errOrganization
		case !strings.HasPrefix(r.Subject.CommonName, "system:node:"):
			return errCommonName
		case len(r.EmailAddresses)+len(r.URIs) > 0:
			return errEmailOrURI
		default:
			return nil
		}
	}
	switch signer {
	case certv1.KubeAPIServerClientSignerName:
		for _, u := range want {
			if u != certv1.UsageClientAuth && u != certv1.UsageDigitalSignature && u != certv1.UsageKeyEncipherment {
				return errUsages
			}
		}
		if !slices.Contains(want, certv1.UsageClientAuth) {
			return errUsages
		}
	case certv1.KubeAPIServerClientKubeletSignerName:
		if err := node(); err != nil {
			return err
		}
		if len(r.DNSNames)+len(r.IPAddresses) > 0 {
			return errClientNames
		}
		if !hasOnlyUsages(want, certv1.UsageClientAuth) {
			return errUsages
		}
	case certv1.KubeletServingSignerName:
		if err := node(); err != nil {
			return err
		}
		if len(r.DNSNames)+len(r.IPAddresses) == 0 {
			return errNoServerNames
		}
		if !hasOnlyUsages(want, certv1.UsageServerAuth) {
			return errUsages
		}
	}
	return nil
}

// approvalState returns whether the request was approved, and whether it was
// denied or its signing has failed.
func approvalState(c *certv1.CertificateSigningRequest) (approved, ended bool) {
	for _, x := range c.Status.Conditions {
		switch x.Type {
		case certv1.CertificateApproved:
			approved = true
		case certv1.CertificateDenied, certv1.CertificateFailed:
			ended = true
		}
	}
	return approved, ended
}

// ApprovalRights returns the permissions of which one is enough for a request
// to be approved automatically: that of nodes for client certificates, their
// own or another node's. Nil: a user has to approve it.
func ApprovalRights(c *certv1.CertificateSigningRequest, r *x509.CertificateRequest) []authv1.ResourceAttributes {
	if c.Spec.SignerName != certv1.KubeAPIServerClientKubeletSignerName || CheckPermitted(c.Spec.SignerName, r, c.Spec.Usages) != nil {
		return nil
	}
	right := func(sub string) authv1.ResourceAttributes {
		return authv1.ResourceAttributes{Group: certv1.GroupName, Version: "*", Resource: "certificatesigningrequests", Subresource: sub, Verb: "create"}
	}
	if c.Spec.Username == r.Subject.CommonName {
		return []authv1.ResourceAttributes{right("selfnodeclient"), right("nodeclient")}
	}
	return []authv1.ResourceAttributes{right("nodeclient")}
}

// Times for which requests are kept, by their outcome.
const (
	keepIssued  = time.Hour
	keepDenied  = time.Hour
	keepPending = 24 * time.Hour
)

// Expires returns the time from which a request may be deleted.
func Expires(c *certv1.CertificateSigningRequest) time.Time {
	t := c.CreationTimestamp.Add(keepPending)
	earlier := func(x time.Time) {
		if x.Before(t) {
			t = x
		}
	}
	for _, x := range c.Status.Conditions {
		if x.Status != corev1.ConditionTrue && x.Status != "" {
			continue
		}
		switch {
		case x.Type == certv1.CertificateApproved && len(c.Status.Certificate) > 0:
			earlier(x.LastUpdateTime.Add(keepIssued))
		case x.Type == certv1.CertificateDenied, x.Type == certv1.CertificateFailed:
			earlier(x.LastUpdateTime.Add(keepDenied))
		}
	}
	if block, _ := pem.Decode(c.Status.Certificate); block != nil {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			earlier(cert.NotAfter)
		}
	}
	return t
}
