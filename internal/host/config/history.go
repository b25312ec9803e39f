package config

import (
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"skein.dev/skein/monitor/scrape"
	"skein.dev/skein/monitor/store"
)

// HistoryConfig says what a machine records of itself and its pods.
type HistoryConfig struct {
	Monitoring bool
	Logging    bool
	Copies     int // on how many machines that is kept

	MetricsRetention time.Duration
	MaxSeries        int // of all pods of the machine
}

func defaultHistoryConfig() HistoryConfig {
	return HistoryConfig{Monitoring: true, Logging: true, Copies: 2, MetricsRetention: store.DefaultRetention, MaxSeries: scrape.DefaultMaxSeries}
}

func (c *HistoryConfig) addFlags(fs *pflag.FlagSet) {
	fs.BoolVar(&c.Monitoring, "monitoring", c.Monitoring, "record the metrics of this machine and its pods, and answer PromQL for all machines")
	fs.DurationVar(&c.MetricsRetention, "monitoring-retention", c.MetricsRetention, "how long metrics are kept, within a limit of 1 GiB")
	fs.IntVar(&c.MaxSeries, "monitoring-max-series", c.MaxSeries, "maximum number of series from this machine's pods; one namespace may use half, one pod port a quarter")
	fs.BoolVar(&c.Logging, "logging", c.Logging, "keep the logs of this machine's pods, including deleted pods, and serve searches across all machines")
	fs.IntVar(&c.Copies, "history-copies", c.Copies, "number of machines that keep a copy of metrics and logs: 1 or 2 (set it on every peer)")
}

func (c *HistoryConfig) checkFlags() error {
	if c.Copies != 1 && c.Copies != 2 {
		return fmt.Errorf("history-copies %d: must be 1 or 2", c.Copies)
	}
	if c.MetricsRetention < time.Hour {
		return fmt.Errorf("monitoring-retention %s: must be 1h or more", c.MetricsRetention)
	}
	if c.MaxSeries < 100 {
		return fmt.Errorf("monitoring-max-series %d: must be 100 or more", c.MaxSeries)
	}
	return nil
}
