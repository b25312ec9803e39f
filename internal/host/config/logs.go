package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/resource"

	"skein.dev/skein/logs/forward"
)

// LogsConfig says how much of the logs a machine keeps, and who else gets them.
type LogsConfig struct {
	MaxSize   string // a quantity of Kubernetes
	Retention time.Duration
	Forward   forward.Target
}

func defaultLogsConfig() LogsConfig { return LogsConfig{MaxSize: "2Gi", Retention: 7 * 24 * time.Hour} }

func (c *LogsConfig) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&c.MaxSize, "logs-max-size", c.MaxSize, "disk space for this machine's logs and its copies of other machines' logs; at most 5% of the disk")
	fs.DurationVar(&c.Retention, "logs-retention", c.Retention, "how long logs are kept; 0: until the space is needed")
	fs.StringVar(&c.Forward.URL, "logs-forward", c.Forward.URL, "also send logs to syslog+tcp://, syslog+tls:// or syslog+udp://HOST:PORT, or by OTLP to https://HOST:4318/v1/logs (set it on every peer)")
	fs.StringVar(&c.Forward.CAFile, "logs-forward-ca-file", c.Forward.CAFile, "CA bundle that verifies the log receiver (default: the system's)")
	fs.StringVar(&c.Forward.CertFile, "logs-forward-cert-file", c.Forward.CertFile, "client certificate for the log receiver")
	fs.StringVar(&c.Forward.KeyFile, "logs-forward-key-file", c.Forward.KeyFile, "key of the client certificate for the log receiver (default: in the certificate's file)")
	fs.StringVar(&c.Forward.HeadersFile, "logs-forward-headers-file", c.Forward.HeadersFile, `file with a line "Name: value" for each header of OTLP requests, such as Authorization`)
}

// completeFlags checks the flags and makes their paths absolute. It does not look at the
// receiver: a daemon must start though a file of that is gone.
func (c *LogsConfig) completeFlags(logging bool) error {
	if size, err := resource.ParseQuantity(c.MaxSize); err != nil || size.Value() < 16<<20 {
		return fmt.Errorf("logs-max-size %q: want a size of 16Mi or more, such as 2Gi", c.MaxSize)
	}
	if c.Retention != 0 && c.Retention < time.Hour {
		return fmt.Errorf("logs-retention %v: must be 0 or at least 1h", c.Retention)
	}
	if c.Forward.URL != "" && !logging {
		return errors.New("logs-forward needs --logging")
	}
	for _, path := range []*string{&c.Forward.CAFile, &c.Forward.CertFile, &c.Forward.KeyFile, &c.Forward.HeadersFile} {
		if *path != "" {
			abs, err := filepath.Abs(*path)
			if err != nil {
				return fmt.Errorf("resolve %s: %w", *path, err)
			}
			*path = abs
		}
	}
	return nil
}
