package logs_test

import (
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"skein.dev/skein/api/member"
	"skein.dev/skein/logs/loki"
)

func TestWhatGrafanaAsksOfLoki(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMesh(t)
		m.write("b", streamOf("b", "shop", "web"), "GET /a", "POST /b", "GET /c")
		m.write("a", streamOf("a", "shop", "db"), "select")
		m.write("a", streamOf("a", "bank", "safe"), "secret")
		time.Sleep(time.Minute) // each line is on both machines
		const (
			labels = `{"app_kubernetes_io_name":"web","container":"app","namespace":"shop","node":"b","pod":"web","source":"container","stream":"stdout"}`
			span   = "start=946684800000000000&end=946684804000000000&"
			volume = `sum by (level, pod) (count_over_time({namespace="shop"} |= ` + "``" + ` | drop __error__[2s]))`
			counts = `{"resultType":"matrix","result":[{"metric":{"pod":"db"},"values":[[946684800,"1"]]},{"metric":{"pod":"web"},"values":[[946684800,"1"],[946684802,"2"]]}]}`
		)
		expect := func(path, query, want string) {
			t.Helper()
			got := strings.TrimSpace(m.get("get pods/log:shop", loki.Path+path+"query="+url.QueryEscape(query)).Body.String())
			if data, ok := strings.CutPrefix(got, `{"status":"success","data":`); ok && data != want+"}" || !ok && !strings.HasPrefix(got, want) {
				t.Errorf("%s%s:\n got %s\nwant %s", path, query, got, want)
			}
		}
		for _, c := range [][3]string{
			{"query?time=4000000000&", "vector(1)+vector(1)", `{"resultType":"vector","result":[{"metric":{},"value":[4000000000,"2"]}]}`},
			{"labels?", "", `["app_kubernetes_io_name","container","namespace","node","pod","source","stream"]`},
			{"label/pod/values?", "", `["db","web"]`},
			{"label/pod/values?", `{node!="a"}`, `["web"]`},
			{"series?match[]=%7Bpod=%22web%22%7D&", "", "[" + labels + "]"},
			{"query_range?" + span, `{app_kubernetes_io_name=~"w.b"} |= "GET"`, `{"resultType":"streams","result":[{"stream":` + labels + `,"values":[["946684802000000000","GET /c"],["946684800000000000","GET /a"]]}]}`},
			{"query_range?direction=forward&limit=1&", `{pod="web"} !~ "(?i)get /A" != "/c"`, `{"resultType":"streams","result":[{"stream":` + labels + `,"values":[["946684801000000000","POST /b"]]}]}`},
			{"query_range?", `{pod=~"w"}`, `{"resultType":"streams","result":[]}`},
			{"query_range?step=2000ms&" + span, volume, counts},
			{"query_range?step=3&" + span, `sum(rate({pod="web"} |~ "GET|POST" [2s]))`, `{"resultType":"matrix","result":[{"metric":{},"values":[[946684800,"0.5"],[946684803,"0.5"]]}]}`},
			{"query?", `sum(count_over_time({source="container"}[1h])) by (node)`, `{"resultType":"vector","result":[{"metric":{"node":"a"},"value":[946684860,"1"]},{"metric":{"node":"b"},"value":[946684860,"3"]}]}`},
			{"query_range?", `{namespace="bank"}`, `user "get pods/log:shop" may not get pods/log in the namespace "bank"`},
			{"query_range?", `{pod="web"} | json`, `the stage "| json" is not supported`},
			{"query_range?", `sum(rate({pod="web"} |= "a" | logfmt | level="error" [1m]))`, `the stage "| logfmt" is not supported`},
			{"query_range?", `{pod="web"} | level="error"`, `the stage "| level" is not supported`},
			{"query_range?", `topk(3, rate({pod="web"}[1m]))`, `parse error at "topk(3`},
			{"query_range?", `{pod="web"`, `parse error at "": want ,`},
			{"query_range?step=1ms&", volume, "the response would have too many points"},
			{"push?", "", "Skein supports only these Loki endpoints"},
		} {
			expect(c[0], c[1], c[2])
		}
		time.Sleep(time.Hour) // they are in blocks
		m.view.SetState("b", member.Dead)
		expect("query_range?step=2&"+span, volume, counts+`,"warnings":["incomplete results from b"]`)
	})
}
