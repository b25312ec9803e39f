package gateway

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
)

var (
	caddy = flag.String("caddy", "caddy", "the Caddy program")
	each  = flag.Duration("each", 4*time.Second, "how long one proxy is loaded in a round")
)

const (
	peer   = "198.18.0.11"
	rounds = 3
)

const caddyfile = `{
	admin off
	auto_https off
	servers {
		protocols h1 h2
	}
}
:8080 {
	reverse_proxy POD:8080 {
		transport http {
			keepalive_idle_conns_per_host 256
		}
	}
}
:8443 {
	tls CERT KEY
	reverse_proxy POD:8080 {
		transport http {
			keepalive_idle_conns_per_host 256
		}
	}
}
`

const nginxConf = `daemon off; worker_processes auto; pid DIR/nginx.pid; error_log stderr; events {}
http {
	access_log off; keepalive_requests 1000000;
	upstream pod { server POD:8080; keepalive 256; }
	server {
		listen 9080; listen 9443 ssl; ssl_certificate CERT; ssl_certificate_key KEY; ssl_protocols TLSv1.3;
		location / { proxy_pass http://pod; proxy_http_version 1.1; proxy_set_header Connection ""; }
	}
}
`

// BenchmarkBesideOthers loads a Gateway, Caddy and nginx in turn, by wrk with 64 connections: all on the
// one peer of a lab, before the same pod. It reports the medians of some rounds, and how long the
// peer's API takes meanwhile.
func BenchmarkBesideOthers(b *testing.B) {
	certFile, keyFile := deployBackend(b)
	dir := b.TempDir()
	fill := strings.NewReplacer("POD", kubectl(b, "get", "pod", "backend", "-o", "jsonpath={.status.podIP}"), "CERT", certFile, "KEY", keyFile, "DIR", dir)
	for name, text := range map[string]string{"Caddyfile": caddyfile, "nginx.conf": nginxConf} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(fill.Replace(text)), 0o600); err != nil {
			b.Fatal(err)
		}
	}
	startOnPeer(b, dir, "8080", *caddy, "run", "--config", filepath.Join(dir, "Caddyfile"))
	startOnPeer(b, dir, "9080", "nginx", "-c", filepath.Join(dir, "nginx.conf"))
	targets := [][2]string{
		{"skein", "http://" + front}, {"caddy", "http://" + peer + ":8080"}, {"nginx", "http://" + peer + ":9080"},
		{"skein with TLS", "https://" + front}, {"caddy with TLS", "https://" + peer + ":8443"}, {"nginx with TLS", "https://" + peer + ":9443"},
	}
	figures := map[string][3][]float64{}
	for range rounds {
		for _, t := range targets {
			api := make(chan float64, 1)
			go func() { api <- timeAPI(b) }()
			rate, p99 := runWrk(b, t[1])
			f := figures[t[0]]
			figures[t[0]] = [3][]float64{append(f[0], rate), append(f[1], p99), append(f[2], <-api)}
		}
	}
	for _, t := range targets {
		f := figures[t[0]]
		fmt.Printf("%-15s %6.0f requests/s, p99 %5.1f ms; a GET of the API meanwhile %5.1f ms\n", t[0], median(f[0]), median(f[1]), median(f[2]))
	}
	fmt.Printf("without load a GET of the API takes %.1f ms\n", timeAPI(b))
}

// startOnPeer runs a program on the peer's network until the benchmark ends, and waits for its port.
func startOnPeer(b *testing.B, home, port string, argv ...string) {
	b.Helper()
	cmd := exec.Command("nsenter", append([]string{"--net=" + filepath.Join(os.Getenv(labVariable), "ns", "p1")}, argv...)...)
	cmd.Env = append(os.Environ(), "HOME="+home)
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = cmd.Process.Signal(syscall.SIGTERM); _ = cmd.Wait() })
	if _, err := runProgram("curl", "--fail", "--silent", "--show-error", "--retry", "10", "--retry-delay", "1", "--retry-all-errors", "http://"+peer+":"+port); err != nil {
		b.Fatalf("%s does not answer: %v", argv[0], err)
	}
}

// runWrk returns requests a second, and the 99th percentile of their time in milliseconds.
func runWrk(b *testing.B, url string) (rate, p99 float64) {
	b.Helper()
	out, err := runProgram("wrk", "--threads", "1", "--connections", "64", "--latency", "--duration", fmt.Sprint(int(each.Seconds())), url)
	m := regexp.MustCompile(`(?s)99%\s+(\S+).*Requests/sec:\s+(\S+)`).FindStringSubmatch(out)
	if err != nil || m == nil || strings.Contains(out, "Non-2xx") {
		b.Fatalf("%v\n%s", err, out)
	}
	slow, _ := time.ParseDuration(m[1])
	rate, _ = strconv.ParseFloat(m[2], 64)
	return rate, slow.Seconds() * 1000
}

// timeAPI returns the median time of a GET in milliseconds, of 50 a second.
func timeAPI(b *testing.B) float64 {
	b.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	if err != nil {
		b.Error(err)
		return 0
	}
	config.QPS = -1
	client := kubernetes.NewForConfigOrDie(config)
	var all []float64
	for end := time.Now().Add(*each); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		began := time.Now()
		if _, err := client.CoreV1().Namespaces().Get(b.Context(), "default", metav1.GetOptions{}); err != nil {
			b.Error(err)
		}
		all = append(all, time.Since(began).Seconds()*1000)
	}
	return median(all)
}

func median(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
