package csi

import (
	"context"
	"time"
)

// UnstageDeferred does at once what Run does after a pause.
func (p *Plugins) UnstageDeferred(ctx context.Context) time.Duration { return p.unstageDeferred(ctx) }
