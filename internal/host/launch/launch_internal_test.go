package launch

import (
	"slices"
	"testing"
)

func TestADaemonIsNotProfiledUnlessAskedTo(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ env, want []string }{
		"nothing said":         {[]string{"A=b"}, []string{"A=b", "GODEBUG=memprofilerate=0"}},
		"said empty":           {[]string{"GODEBUG="}, []string{"GODEBUG=memprofilerate=0"}},
		"something else said":  {[]string{"GODEBUG=gctrace=1", "A=b"}, []string{"GODEBUG=gctrace=1,memprofilerate=0", "A=b"}},
		"profiling asked for":  {[]string{"GODEBUG=memprofilerate=1"}, []string{"GODEBUG=memprofilerate=1"}},
		"no environment given": {nil, []string{"GODEBUG=memprofilerate=0"}},
	} {
		if got := disableProfiling(c.env); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestTheDaemonInheritsNoSecretsOfTheShell(t *testing.T) {
	t.Parallel()
	env := []string{"PATH=/bin", "AWS_SECRET_ACCESS_KEY=x", "https_proxy=http://p", "LC_ALL=C", "GOGC=50", "SKEIN_TOKEN=t"}
	if got, want := filterEnv(env), []string{"PATH=/bin", "https_proxy=http://p", "LC_ALL=C", "GOGC=50"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
