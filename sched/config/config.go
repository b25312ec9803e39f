// Package config reads upstream's KubeSchedulerConfiguration.
//
// Its invariant: every field of a configuration that [Parse] accepts is followed. What is not, is
// refused by its name.
package config

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	configv1 "k8s.io/kube-scheduler/config/v1"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/sched/decide"
)

// Config is a configuration of the scheduler. Nobody changes it.
type Config struct {
	// Profiles are those of the scheduler names whose pods are scheduled.
	Profiles map[string]*decide.Profile
	// Extenders are asked in this order.
	Extenders []configv1.Extender
	// A pod's back-off doubles from InitialBackoff to MaxBackoff.
	InitialBackoff, MaxBackoff time.Duration
}

// Default returns the configuration of a scheduler that was given none, with upstream's values.
func Default(schedulerName string) *Config {
	return &Config{Profiles: map[string]*decide.Profile{schedulerName: {}}, InitialBackoff: time.Second, MaxBackoff: 10 * time.Second}
}

const kind = "KubeSchedulerConfiguration"

// Parse reads a configuration in YAML or JSON. Its error is one line with all fields that are refused.
func Parse(text string) (*Config, error) {
	var in configv1.KubeSchedulerConfiguration
	if err := yaml.UnmarshalStrict([]byte(text), &in); err != nil {
		return nil, fmt.Errorf("parse %s: %w", kind, err)
	}
	if in.GroupVersionKind() != configv1.SchemeGroupVersion.WithKind(kind) {
		return nil, fmt.Errorf("want apiVersion %s and kind %s", configv1.SchemeGroupVersion, kind)
	}
	var p parser
	p.refuseProcessFields(&in)
	out := &Config{Profiles: map[string]*decide.Profile{}, Extenders: in.Extenders}
	const day = 24 * 60 * 60
	initial := p.readNumber(field.NewPath("podInitialBackoffSeconds"), ptr.Deref(in.PodInitialBackoffSeconds, 1), 1, day)
	longest := p.readNumber(field.NewPath("podMaxBackoffSeconds"), ptr.Deref(in.PodMaxBackoffSeconds, 10), initial, day)
	out.InitialBackoff, out.MaxBackoff = time.Duration(initial)*time.Second, time.Duration(longest)*time.Second
	if ptr.Deref(in.Parallelism, 1) < 1 { // an upper bound, and decisions take one thread
		p.addErrors(field.Invalid(field.NewPath("parallelism"), *in.Parallelism, "must be greater than 0"))
	}
	percentage := p.readPercentage(field.NewPath("percentageOfNodesToScore"), in.PercentageOfNodesToScore, 0)
	ignored := p.readExtenders(in.Extenders)
	if len(in.Profiles) == 0 {
		in.Profiles = []configv1.KubeSchedulerProfile{{}}
	}
	if len(in.Profiles) == 1 && in.Profiles[0].SchedulerName == nil {
		in.Profiles[0].SchedulerName = new(corev1.DefaultSchedulerName)
	}
	for i := range in.Profiles {
		path, given := field.NewPath("profiles").Index(i), &in.Profiles[i]
		name := ptr.Deref(given.SchedulerName, "")
		if name == "" {
			p.addErrors(field.Required(path.Child("schedulerName"), ""))
		} else if out.Profiles[name] != nil {
			p.addErrors(field.Duplicate(path.Child("schedulerName"), name))
		}
		profile := &decide.Profile{PercentageToScore: p.readPercentage(path.Child("percentageOfNodesToScore"), given.PercentageOfNodesToScore, percentage)}
		p.readPlugins(path.Child("plugins"), given.Plugins, profile)
		p.readPluginArgs(path.Child("pluginConfig"), given.PluginConfig, profile)
		profile.IgnoredResources = append(profile.IgnoredResources, ignored...)
		out.Profiles[name] = profile
	}
	if len(p.errs) > 0 {
		return nil, p.errs.ToAggregate()
	}
	return out, nil
}

// parser collects what is wrong with a configuration.
type parser struct{ errs field.ErrorList }

func (p *parser) addErrors(errs ...*field.Error) { p.errs = append(p.errs, errs...) }

func (p *parser) forbidIf(given bool, path *field.Path, why string) {
	if given {
		p.addErrors(field.Forbidden(path, why))
	}
}

// readNumber returns a value, and refuses it if it is not between two bounds.
func (p *parser) readNumber(path *field.Path, value, least, most int64) int64 {
	if value < least || value > most {
		p.addErrors(field.Invalid(path, value, fmt.Sprintf("must be between %d and %d", least, most)))
	}
	return value
}

func (p *parser) readPercentage(path *field.Path, value *int32, otherwise int) int {
	if value == nil {
		return otherwise
	}
	return int(p.readNumber(path, int64(*value), 0, 100))
}

// refuseProcessFields refuses what configures kube-scheduler as a program of its own.
func (p *parser) refuseProcessFields(in *configv1.KubeSchedulerConfiguration) {
	var unset configv1.KubeSchedulerConfiguration
	p.forbidIf(in.LeaderElection != unset.LeaderElection, field.NewPath("leaderElection"), "the cluster chooses the peer that runs the scheduler")
	p.forbidIf(in.ClientConnection != unset.ClientConnection, field.NewPath("clientConnection"), "the scheduler calls the API inside the daemon")
	p.forbidIf(in.EnableProfiling != nil, field.NewPath("enableProfiling"), "use the daemon's --profiling flag")
	p.forbidIf(in.EnableContentionProfiling != nil, field.NewPath("enableContentionProfiling"), "use the daemon's --profiling flag")
	p.forbidIf(in.DelayCacheUntilActive, field.NewPath("delayCacheUntilActive"), "the scheduler reads the peer's replica, which is always available")
}
