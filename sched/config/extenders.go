package config

import (
	"net/url"

	"k8s.io/apimachinery/pkg/util/validation/field"
	configv1 "k8s.io/kube-scheduler/config/v1"
)

// readExtenders checks the extenders and returns the resources that they alone look after.
func (p *parser) readExtenders(all []configv1.Extender) (ignored []string) {
	binds := false
	for i := range all {
		path, e := field.NewPath("extenders").Index(i), &all[i]
		u, err := url.Parse(e.URLPrefix)
		switch at := path.Child("urlPrefix"); {
		case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https":
			p.addErrors(field.Invalid(at, field.OmitValueType{}, "must be a URL that begins with http:// or https://"))
		case u.User != nil:
			p.addErrors(field.Forbidden(at, "a ConfigMap must not contain a password"))
		case e.EnableHTTPS && u.Scheme != "https":
			p.addErrors(field.Invalid(at, e.URLPrefix, "must begin with https:// when enableHTTPS is set"))
		}
		if e.PrioritizeVerb != "" {
			p.readNumber(path.Child("weight"), e.Weight, 1, 1<<20)
		}
		if e.HTTPTimeout.Duration < 0 {
			p.addErrors(field.Invalid(path.Child("httpTimeout"), e.HTTPTimeout.String(), "must not be negative"))
		}
		p.forbidIf(e.PreemptVerb != "", path.Child("preemptVerb"), "extenders are not consulted about preemption")
		p.forbidIf(e.BindVerb != "" && binds, path.Child("bindVerb"), "only one extender can bind")
		p.forbidIf(e.TLSConfig != nil && len(e.TLSConfig.KeyData) > 0, path.Child("tlsConfig", "keyData"), "a ConfigMap must not contain a private key: use keyFile")
		binds = binds || e.BindVerb != ""
		for j, r := range e.ManagedResources {
			p.checkExtendedResource(path.Child("managedResources").Index(j).Child("name"), r.Name)
			if r.IgnoredByScheduler {
				ignored = append(ignored, r.Name)
			}
		}
	}
	return ignored
}
