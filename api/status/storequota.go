package status

import "fmt"

// quotaWarning is the percentage of the store's quota from which on users are warned.
const quotaWarning = 80

// IsFull reports whether the store has reached its quota.
func (s Store) IsFull() bool { return s.QuotaBytes > 0 && s.UsedBytes >= s.QuotaBytes }

// WarnOfQuota returns what to tell of a store that is near its quota or past it, and what to do. Both are
// empty otherwise.
func (s Store) WarnOfQuota() (message, remedy string) {
	if s.QuotaBytes <= 0 || s.UsedBytes*100/s.QuotaBytes < quotaWarning {
		return "", ""
	}
	effect := "at 100 % new objects are refused"
	if s.IsFull() {
		effect = "new objects are refused, and from 110 % also the pods of workloads"
	}
	return fmt.Sprintf("it uses %d %% of its quota (%d of %d MiB): %s", s.UsedBytes*100/s.QuotaBytes, s.UsedBytes>>20, s.QuotaBytes>>20, effect),
		"delete objects, or raise the quota if all full peers have the memory: `skein setting change store-quota SIZE`"
}
