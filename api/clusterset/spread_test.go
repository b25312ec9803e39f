package clusterset_test

import (
	"fmt"
	"testing"

	"skein.dev/skein/api/clusterset"
)

func TestReplicasAreDividedByWeightAndNoneIsLost(t *testing.T) {
	for _, row := range []struct {
		text     string
		replicas int32
		want     string
	}{
		{"east=2,west=1", 6, "map[east:4 west:2]"},
		{"west, east", 3, "map[east:2 west:1]"},
		{"a=1,b=1000", 1, "map[a:0 b:1]"},
		{"a=1000,b=1000", 1<<31 - 1, "map[a:1073741824 b:1073741823]"},
		{"a=0", 1, "the weight of a must be between 1 and 1000, inclusive"},
		{"a,a", 1, "a is listed twice"},
		{"", 1, `"" is not a cluster name: must be like "east=2,west=1"`},
	} {
		weights, err := clusterset.ParseWeights(row.text)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(weights.Divide(row.replicas))
		}
		if got != row.want {
			t.Errorf("%d by %q: %s, want %s", row.replicas, row.text, got, row.want)
		}
	}
}
