package fairness_test

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
)

func fair(h http.Header) bool { return h.Get(flowcontrolv1.ResponseHeaderMatchedFlowSchemaUID) != "" }

// worker holds each request for a while, so that they pile up.
type worker struct {
	hold   time.Duration
	served atomic.Int64
}

func (b *worker) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	select {
	case <-time.After(b.hold):
		b.served.Add(1)
	case <-r.Context().Done():
	}
}

func TestAnIdleServerClassifiesNothing(t *testing.T) {
	f := servertest.Start(t)
	if _, h := servertest.Get(t, f.AdminConfig(t), "/version"); fair(h) {
		t.Error("an idle server classifies requests")
	}
}

func TestGreedyClientDoesNotStarveAPoliteOne(t *testing.T) {
	work := &worker{hold: 10 * time.Millisecond}
	f := servertest.Start(t, func(c *apiserver.Config) {
		c.MaxReads, c.MaxWrites = 24, 8
		c.Handlers = []apiserver.Handler{{Path: "/work", Handler: work}}
	})
	mayAsk(t, f.Admin, "/work")

	// All clients have one address here, so they connect first: later they would wait behind the greedy one's handshakes.
	greedy, polite, admin := f.User(t, "greedy"), f.User(t, "polite"), f.AdminConfig(t)
	for _, client := range []*rest.Config{greedy, polite, admin} {
		servertest.Eventually(t, "a client is served", func() bool {
			code, _ := servertest.Get(t, client, "/work")
			return code == http.StatusOK
		})
	}

	// Hundreds of requests of one client stand in line all the time.
	var refused atomic.Int64
	over, wg := make(chan struct{}), sync.WaitGroup{}
	for range 400 {
		wg.Go(func() {
			for {
				code, _ := servertest.Get(t, greedy, "/work")
				pause := time.Duration(0)
				if code == http.StatusTooManyRequests {
					refused.Add(1)
					pause = 100 * time.Millisecond
				}
				select {
				case <-over:
					return
				case <-time.After(pause):
				}
			}
		})
	}
	defer wg.Wait()
	defer close(over)
	servertest.Eventually(t, "fairness comes with the load, and what cannot wait is refused", func() bool {
		code, h := servertest.Get(t, admin, "/version")
		return code == http.StatusOK && fair(h) && refused.Load() > 0
	})

	const asked = 20
	before := work.served.Load()
	for range asked {
		if code, _ := servertest.Get(t, polite, "/work"); code != http.StatusOK {
			t.Errorf("polite client: got %d", code)
		}
	}
	if served := work.served.Load() - before; served > 100*asked {
		t.Errorf("%d greedy requests were served beside %d polite ones, which is a line for all", served, asked)
	}
	if code, _ := servertest.Get(t, admin, "/readyz"); code != http.StatusOK {
		t.Errorf("administrator: got %d", code)
	}
}

// mayAsk lets everybody GET the paths.
func mayAsk(t *testing.T, c kubernetes.Interface, paths ...string) {
	t.Helper()
	_, err := c.RbacV1().ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: "ask"}, Rules: []rbacv1.PolicyRule{{Verbs: []string{"get"}, NonResourceURLs: paths}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "ask"}, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "ask"},
		Subjects: []rbacv1.Subject{{Kind: "Group", APIGroup: rbacv1.GroupName, Name: "system:authenticated"}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
}

func TestDeclaredFlowsAreHonouredAtOnce(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin
	shares := int32(1)
	level, err := c.FlowcontrolV1().PriorityLevelConfigurations().Create(t.Context(), &flowcontrolv1.PriorityLevelConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: "mine"},
		Spec: flowcontrolv1.PriorityLevelConfigurationSpec{
			Type: flowcontrolv1.PriorityLevelEnablementLimited,
			Limited: &flowcontrolv1.LimitedPriorityLevelConfiguration{
				NominalConcurrencyShares: &shares, LimitResponse: flowcontrolv1.LimitResponse{Type: flowcontrolv1.LimitResponseTypeReject},
			},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	schema, err := c.FlowcontrolV1().FlowSchemas().Create(t.Context(), &flowcontrolv1.FlowSchema{
		ObjectMeta: metav1.ObjectMeta{Name: "mine"},
		Spec: flowcontrolv1.FlowSchemaSpec{
			MatchingPrecedence:         1000,
			PriorityLevelConfiguration: flowcontrolv1.PriorityLevelConfigurationReference{Name: "mine"},
			Rules: []flowcontrolv1.PolicyRulesWithSubjects{{
				Subjects:         []flowcontrolv1.Subject{{Kind: flowcontrolv1.SubjectKindUser, User: &flowcontrolv1.UserSubject{Name: "noxu"}}},
				NonResourceRules: []flowcontrolv1.NonResourcePolicyRule{{Verbs: []string{"*"}, NonResourceURLs: []string{"*"}}},
			}},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the flow's level is found", func() bool {
		got, err := c.FlowcontrolV1().FlowSchemas().Get(t.Context(), "mine", metav1.GetOptions{})
		return err == nil && len(got.Status.Conditions) == 1 && got.Status.Conditions[0].Status == flowcontrolv1.ConditionFalse
	})
	servertest.Eventually(t, "a matching user is told its flow and level", func() bool {
		_, h := servertest.Get(t, f.User(t, "noxu"), "/version")
		return h.Get(flowcontrolv1.ResponseHeaderMatchedFlowSchemaUID) == string(schema.UID) &&
			h.Get(flowcontrolv1.ResponseHeaderMatchedPriorityLevelConfigurationUID) == string(level.UID)
	})
	if _, h := servertest.Get(t, f.User(t, "foo"), "/version"); !fair(h) || h.Get(flowcontrolv1.ResponseHeaderMatchedFlowSchemaUID) == string(schema.UID) {
		t.Errorf("another user: got flow %q", h.Get(flowcontrolv1.ResponseHeaderMatchedFlowSchemaUID))
	}
}

func TestEveryClusterHasUpstreamsFlowsAndLevels(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin.FlowcontrolV1()
	names := func() string {
		flows, err := c.FlowSchemas().List(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		var all []string
		for _, f := range flows.Items {
			if len(f.Status.Conditions) != 1 || f.Status.Conditions[0].Status != flowcontrolv1.ConditionFalse {
				return ""
			}
			all = append(all, f.Name)
		}
		return strings.Join(all, " ")
	}
	const want = "catch-all exempt global-default kube-controller-manager kube-scheduler kube-system-service-accounts probes " +
		"service-accounts system-leader-election system-node-high system-nodes"
	servertest.Eventually(t, "all flows are there and have their level", func() bool { return names() == want })
	if err := c.FlowSchemas().Delete(t.Context(), "exempt", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "a deleted one comes back", func() bool { return names() == want })
}
