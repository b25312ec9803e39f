package config

import (
	"fmt"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/internal/userfile"
	schedconfig "skein.dev/skein/sched/config"
)

// CheckSchedulerConfig fails if the scheduler cannot use the KubeSchedulerConfiguration in text.
func CheckSchedulerConfig(text string) error {
	_, err := schedconfig.Parse(text)
	return err
}

// ReadSchedulerFile returns the text of --scheduler-config if the scheduler can follow it, "" without
// the flag.
func ReadSchedulerFile(c Config) (string, error) {
	if c.SchedulerConfig == "" {
		return "", nil
	}
	raw, err := userfile.Read(c.SchedulerConfig)
	if err != nil {
		return "", fmt.Errorf("scheduler-config: %w", err)
	}
	if err := CheckSchedulerConfig(string(raw)); err != nil {
		return "", hint.Add(fmt.Errorf("scheduler-config %s: %w", c.SchedulerConfig, err), "docs/guides/scheduling.md lists the supported fields")
	}
	return string(raw), nil
}
