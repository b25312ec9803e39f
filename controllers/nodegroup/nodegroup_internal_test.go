package nodegroup

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/nodegroup/plan"
)

func TestASnapshotHoldsItsNodeAndSoDoesNotKnowing(t *testing.T) {
	for _, row := range []struct {
		code       int
		node, want string
	}{
		{http.StatusOK, "a", "snapshot s is on its disk"},
		{http.StatusOK, "b", "<nil>"},
		{http.StatusNotFound, "a", "<nil>"},
		{http.StatusForbidden, "b", "look for snapshots"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(row.code)
			_, _ = io.WriteString(w, `{"items": [{"metadata": {"name": "s"}, "status": {"snapshotHandle": "a/snapshot-1"}}]}`)
		}))
		t.Cleanup(server.Close)
		api := kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL}).CoreV1().RESTClient()
		if got := fmt.Sprint(newSnapshotCheck(t.Context(), api)(row.node)); !strings.Contains(got, row.want) {
			t.Errorf("%+v: got %s", row, got)
		}
	}
}

func TestOnlyTimeInWhichItWasSeenCountsAgainstAnUnreadyMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, groups := &Controller{}, []plan.Group{{NodeGroup: &meshv1.NodeGroup{}}}
		groups[0].Status.Machines = []meshv1.Machine{{Name: "a", Phase: meshv1.MachineUnready}}
		for i, row := range []struct {
			problem string
			want    time.Duration
		}{{"", 0}, {"", time.Minute}, {"timeout", 0}, {"", 0}} {
			time.Sleep(time.Minute)
			groups[0].Problem = row.problem
			if c.timeUnreadyMachines(groups); groups[0].UnreadyFor["a"] != row.want {
				t.Errorf("round %d: got %v, want %v", i, groups[0].UnreadyFor, row.want)
			}
		}
	})
}
