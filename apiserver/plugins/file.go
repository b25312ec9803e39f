package plugins

import (
	"bytes"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	mutatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/mutating"
	validatingwebhook "k8s.io/apiserver/pkg/admission/plugin/webhook/validating"
	apiserverapi "k8s.io/apiserver/pkg/apis/apiserver"
	apiserverinstall "k8s.io/apiserver/pkg/apis/apiserver/install"

	"skein.dev/skein/apiserver/admit"
	"skein.dev/skein/internal/userfile"
)

// Plugins that a file can configure, by upstream's names.
const (
	podSecurityPlugin = "PodSecurity"
	quotaPlugin       = "ResourceQuota"
	mutatingPlugin    = "MutatingAdmissionWebhook"
	validatingPlugin  = "ValidatingAdmissionWebhook"
	eventLimitPlugin  = "EventRateLimit"
)

// Plugins that objects of the cluster configure, and no file does.
const (
	mutatingPolicyPlugin   = "MutatingAdmissionPolicy"
	validatingPolicyPlugin = "ValidatingAdmissionPolicy"
)

// Choice says which plugins run and how those are configured that a file can
// configure.
type Choice struct {
	// File is the path of an AdmissionConfiguration; may be empty.
	File string
	// Enable are names of plugins that run beside the default ones, Disable of
	// those that do not run.
	Enable, Disable []string
}

// selectPlugins returns which plugins run, by the flags and the file.
func (c *Choice) selectPlugins(files configurations) (admit.Plugins, error) {
	p := admit.Plugins{Enabled: c.Enable, Disabled: c.Disable}
	if raw, ok := files[eventLimitPlugin]; ok {
		var err error
		if p.EventLimits, err = admit.ParseEventLimits(raw); err != nil {
			return p, err
		}
	}
	return p, p.Check(quotaPlugin, mutatingPlugin, validatingPlugin, mutatingPolicyPlugin, validatingPolicyPlugin)
}

// configurations are configurations by plugin.
type configurations map[string][]byte

// configOf returns a plugin's configuration, nil if it has none.
func (f configurations) configOf(plugin string) io.Reader {
	data, ok := f[plugin]
	if !ok {
		return nil
	}
	return bytes.NewReader(data)
}

// readConfigurations reads an AdmissionConfiguration. Unlike upstream it
// refuses plugins that it could not configure: a limit that is silently not
// there is worse than a server that does not start.
func readConfigurations(path string) (configurations, error) {
	if path == "" {
		return configurations{}, nil
	}
	raw, err := userfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("read admission configuration: %w", err)
	}
	scheme := runtime.NewScheme()
	apiserverinstall.Install(scheme)
	codecs := serializer.NewCodecFactory(scheme, serializer.EnableStrict)
	obj, err := runtime.Decode(codecs.UniversalDecoder(), raw)
	if err != nil {
		return nil, fmt.Errorf("decode admission configuration %s: %w", path, err)
	}
	config, ok := obj.(*apiserverapi.AdmissionConfiguration)
	if !ok {
		return nil, fmt.Errorf("admission configuration %s: is a %T", path, obj)
	}
	files := configurations{}
	known := []string{podSecurityPlugin, quotaPlugin, mutatingPlugin, validatingPlugin, eventLimitPlugin}
	for _, p := range config.Plugins {
		if !slices.Contains(known, p.Name) {
			return nil, fmt.Errorf("admission configuration %s: plugin %q cannot be configured here, only %v", path, p.Name, known)
		}
		switch {
		case p.Configuration != nil:
			files[p.Name] = p.Configuration.Raw
		case p.Path != "":
			at := p.Path
			if !filepath.IsAbs(at) {
				at = filepath.Join(filepath.Dir(path), at)
			}
			if files[p.Name], err = userfile.Read(at); err != nil {
				return nil, fmt.Errorf("read configuration of plugin %s: %w", p.Name, err)
			}
		}
	}
	return files, nil
}

// Check reads the file as [New] would, and has the plugins read their parts that
// exist only once somebody needs them.
func (c *Choice) Check() error {
	files, err := readConfigurations(c.File)
	if err != nil {
		return err
	}
	if _, err := c.selectPlugins(files); err != nil {
		return err
	}
	if _, err := admit.PodSecurityConfig(files[podSecurityPlugin]); err != nil {
		return err
	}
	if _, err := newQuota(files.configOf(quotaPlugin)); err != nil {
		return fmt.Errorf("plugin %s: %w", quotaPlugin, err)
	}
	if _, err := mutatingwebhook.NewMutatingWebhook(files.configOf(mutatingPlugin)); err != nil {
		return fmt.Errorf("plugin %s: %w", mutatingPlugin, err)
	}
	if _, err := validatingwebhook.NewValidatingAdmissionWebhook(files.configOf(validatingPlugin)); err != nil {
		return fmt.Errorf("plugin %s: %w", validatingPlugin, err)
	}
	return nil
}
