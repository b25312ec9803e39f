package setting

import (
	"errors"
	"strconv"
	"strings"
)

// StoreQuota is the size from which on the store refuses to grow: a size, [BySize] or [None].
const StoreQuota = "store-quota"

// ParseStoreQuota returns the bytes of a value of the setting [StoreQuota], 0 for [BySize] and [None].
func ParseStoreQuota(value string) (int64, error) {
	if value == BySize || value == None {
		return 0, nil
	}
	for unit, bytes := range map[string]int64{"Mi": 1 << 20, "Gi": 1 << 30} {
		number, hasUnit := strings.CutSuffix(value, unit)
		if n, err := strconv.ParseInt(number, 10, 32); hasUnit && err == nil && n > 0 {
			return n * bytes, nil
		}
	}
	return 0, errors.New("want a whole number of Mi or Gi, such as 512Mi, or auto, or none")
}
