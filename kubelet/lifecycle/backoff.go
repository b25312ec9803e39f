package lifecycle

import (
	"cmp"
	"time"
)

// The back-off of crashing containers and failing pulls, as the Kubernetes
// documentation of pod lifecycle gives it.
const (
	backoffFirst = 10 * time.Second
	backoffMax   = 5 * time.Minute
	// A container that ran this long without a crash starts over.
	backoffForget = 2 * backoffMax
)

// backoff is a delay that doubles with each failure.
type backoff struct {
	delay time.Duration
	since time.Time // time of the last failure
}

// nextBackoff returns the back-off after one more failure at now. If the last
// one is longer ago than forget, it starts over.
func (b backoff) nextBackoff(now time.Time, forget time.Duration) backoff {
	if b.delay == 0 || now.Sub(b.since) > forget {
		return backoff{delay: backoffFirst, since: now}
	}
	return backoff{delay: min(2*b.delay, backoffMax), since: now}
}

// restartTime returns when a container that exited at finished may start again.
// The first restart has no delay, and none a longer one than most, unless that is 0.
func (b backoff) restartTime(finished, now time.Time, most time.Duration) time.Time {
	if b.delay == 0 || finished.Sub(b.since) > backoffForget || now.Sub(b.since) > backoffForget {
		return finished
	}
	return finished.Add(min(b.delay, cmp.Or(most, backoffMax)))
}

// restoredBackoff returns the back-off of a container that was found running or
// dead after attempt restarts. So a crashing container does not start over when
// the kubelet restarts.
func restoredBackoff(attempt int, started time.Time) backoff {
	if attempt == 0 {
		return backoff{}
	}
	d := backoffFirst
	for range min(attempt-1, 8) {
		d = min(2*d, backoffMax)
	}
	return backoff{delay: d, since: started}
}

// retryDelay returns the delay before sandboxes, volumes, kills and
// configuration are tried again. It is shorter than that of crashes, as the
// cause is outside the container and often goes away by itself.
func retryDelay(failures int) time.Duration {
	d := time.Second
	for range min(failures-1, 5) {
		d *= 2
	}
	return min(d, 30*time.Second)
}

// replacementHold bounds how long the status is held back while a container is
// replaced; see keepReportedStatus.
const replacementHold = time.Second
