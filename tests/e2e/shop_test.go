package e2e_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"skein.dev/skein/network/ns"
)

const shopAddress = "198.18.0.210"

// curlOutside runs curl on a machine outside of the cluster, and wants an answer that begins with want.
func curlOutside(want string, args ...string) error {
	out, err := exec.Command("nsenter", append([]string{"--net=" + fabric(), "curl", "--silent", "--show-error", "--noproxy", "*", "--connect-timeout", "0.5", "--max-time", "5"}, args...)...).CombinedOutput()
	if err != nil || !strings.HasPrefix(string(out), want) {
		return errors.Join(err, fmt.Errorf("the answer is %q, want one that begins with %s", out, want))
	}
	return nil
}

const shopGateway = `
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: side, namespace: shop}
spec: {gatewayClassName: skein, listeners: [{name: http, port: 8088, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: catalog, namespace: shop}
spec: {parentRefs: [{name: side}], rules: [{backendRefs: [{name: catalog, port: 80}]}]}
`

// openShop runs examples/shop until the test ends. It returns the shop's certificate, and the file that has it.
func openShop(t *testing.T) (chain []byte, certFile string) {
	t.Helper()
	healthy(t)
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "crt"), filepath.Join(dir, "key")
	chain, key, err := cert.GenerateSelfSignedCertKey("shop.example", nil, nil)
	if err := errors.Join(err, os.WriteFile(certFile, chain, 0o600), os.WriteFile(keyFile, key, 0o600)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { kubectl(t, "delete", "-f", "../../examples/shop", "--ignore-not-found", "--timeout=90s") })
	eventually(t, "the new namespace takes a pod", 30*time.Second, func() error { _, err := trySkein("kubectl", "apply", "-f", "../../examples/shop"); return err })
	kubectl(t, "-n", "shop", "create", "secret", "tls", "shop", "--cert", certFile, "--key", keyFile)
	kubectl(t, "-n", "shop", "rollout", "status", "deployment", "--timeout=90s")
	kubectl(t, "-n", "shop", "wait", "--for=jsonpath={.status.loadBalancer.ingress[0].ip}="+shopAddress, "ingress/shop", "--timeout=60s")
	return chain, certFile
}

func TestTheShopIsReachedFromOutsideAndByNoPod(t *testing.T) {
	chain, certFile := openShop(t)
	askShop := func(path, want string) error {
		return curlOutside(want, "--cacert", certFile, "--resolve", "shop.example:443:"+shopAddress, "https://shop.example"+path)
	}
	askBoth := func() error { return errors.Join(askShop("/", "catalog-"), askShop("/reservation/7", "reservation-")) }
	eventually(t, "answers of both services", 30*time.Second, askBoth)

	t.Run("the policy shuts out the third pod", func(t *testing.T) {
		kubectl(t, "-n", "shop", "wait", "--for=condition=Ready", "pod/intruder", "--timeout=60s")
		out := kubectl(t, "-n", "shop", "exec", "intruder", "--", "sh", "-c", "timeout 1 wget -qO- http://catalog; echo status $?")
		if !strings.Contains(out, "status 143") { // ended by timeout
			t.Errorf("the intruder has got %q", out)
		}
	})

	t.Run("by processes without privileges, which are replaced", func(t *testing.T) {
		var before []int
		eventually(t, "one on each peer", 30*time.Second, func() error {
			if before = listDataPlanes(t); len(before) != len(peers) {
				return fmt.Errorf("there are %v", before)
			}
			return nil
		})
		for _, pid := range before {
			eventually(t, "it has left root", 30*time.Second, func() error {
				status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
				for _, want := range []string{"Uid:\t60990\t60990\t60990", "Gid:\t60990\t60990\t60990", "CapPrm:\t0000000000000000", "NoNewPrivs:\t1"} {
					if !strings.Contains(string(status), want) {
						err = errors.Join(err, fmt.Errorf("process %d lacks %q", pid, want))
					}
				}
				return err
			})
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
				t.Fatal(err)
			}
		}
		eventually(t, "answers of the next ones", 30*time.Second, askBoth)
		const want = `skein_ingress_backend_active_requests{namespace="shop",service="catalog"} 0`
		eventually(t, want, 30*time.Second, func() error {
			if !strings.Contains(kubectl(t, "get", "--raw", "/metrics"), want) {
				return errors.New("the API's metrics lack it")
			}
			return nil
		})
	})

	t.Run("a Gateway on the machines' addresses", func(t *testing.T) {
		installGatewayAPI(t, "gatewayclasses", "gateways", "httproutes")
		file := filepath.Join(t.TempDir(), "gateway.yaml")
		if err := os.WriteFile(file, []byte(shopGateway), 0o600); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the new kinds are known to kubectl", 30*time.Second, func() error { _, err := trySkein("kubectl", "apply", "-f", file); return err })
		eventually(t, "answers at the Gateway's three addresses", time.Minute, func() (err error) {
			all := strings.Fields(kubectl(t, "-n", "shop", "get", "gateway", "side", "-o", "jsonpath={.status.addresses[*].value}"))
			if len(all) != len(peers) {
				return fmt.Errorf("it has %v", all)
			}
			for _, a := range all {
				err = errors.Join(err, curlOutside("catalog-", "http://"+a+":8088"))
			}
			return err
		})
	})

	t.Run("a rolling update costs no request", func(t *testing.T) {
		skipUnlessNightly(t)
		ctx, cancel := context.WithCancel(t.Context())
		var asking sync.WaitGroup
		defer asking.Wait()
		defer cancel()
		asking.Go(func() {
			n := 0
			for ; ctx.Err() == nil; n++ {
				if err := askShop("/", "catalog-"); err != nil {
					t.Errorf("request %d: %v", n, err)
				}
			}
			t.Logf("%d requests", n)
		})
		kubectl(t, "-n", "shop", "rollout", "restart", "deployment/catalog")
		kubectl(t, "-n", "shop", "rollout", "status", "deployment/catalog", "--timeout=90s")
	})

	t.Run("not even a process that is stopped outlives its daemon", func(t *testing.T) {
		skipUnlessNightly(t)
		pid := listDataPlanes(t)[0]
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		skein(t, "lab", "kill", peers[0], "--daemon-only")
		eventually(t, "another in its place", 30*time.Second, func() error {
			if now := listDataPlanes(t); len(now) != len(peers) || now[0] == pid {
				return fmt.Errorf("there are %v, and %d was that of the daemon", now, pid)
			}
			return askBoth()
		})
		healthy(t)
	})

	t.Run("also when the announcing peer is lost", func(t *testing.T) {
		skipUnlessNightly(t)
		lost := answerer(t, netip.MustParseAddr(shopAddress))
		stop := watchOutage(func() error { return askShopCheaply(chain) })
		defer stop()
		skein(t, "lab", "cut", lost) // else its kernel would go on without it
		skein(t, "lab", "kill", lost)
		t.Cleanup(func() {
			skein(t, "lab", "heal")
			restart(t, lost)
		})
		eventually(t, "answers after the loss of "+lost, 40*time.Second, askBoth)
		time.Sleep(5 * time.Second) // until its pods are known to be dead
		t.Logf("requests went unanswered for %v when %s was lost", stop(), lost)
	})
}

// askShopCheaply asks from outside without a process of its own, which ten times a second would be what
// a busy machine is late for.
func askShopCheaply(chain []byte) error {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(chain)
	client := http.Client{Timeout: time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots},
		DialContext: func(context.Context, string, string) (c net.Conn, err error) {
			err = ns.Do(fabric(), func() (err error) {
				c, err = net.DialTimeout("tcp", shopAddress+":443", 500*time.Millisecond)
				return err
			})
			return c, err
		},
	}}
	resp, err := client.Get("https://shop.example/")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}

// watchOutage begins a request every 100 ms. stop returns the time from the beginning of the first that
// failed to that of the one after the last.
func watchOutage(ask func() error) (stop func() time.Duration) {
	const every = 100 * time.Millisecond
	var asking sync.WaitGroup
	var mu sync.Mutex
	var failed []time.Time
	ended := make(chan struct{})
	asking.Go(func() {
		for tick := time.Tick(every); ; {
			select {
			case <-ended:
				return
			case began := <-tick:
				asking.Go(func() {
					if ask() != nil {
						mu.Lock()
						defer mu.Unlock()
						failed = append(failed, began)
					}
				})
			}
		}
	})
	return sync.OnceValue(func() time.Duration {
		close(ended)
		asking.Wait()
		if len(failed) == 0 {
			return 0
		}
		return slices.MaxFunc(failed, time.Time.Compare).Sub(slices.MinFunc(failed, time.Time.Compare)) + every
	})
}

// listDataPlanes returns the processes of the lab's peers that take the clients of Ingresses.
func listDataPlanes(t *testing.T) (pids []int) {
	t.Helper()
	for _, peer := range peers {
		network := skein(t, "lab", "exec", peer, "--", "readlink", "/proc/self/ns/net")
		all, _ := filepath.Glob("/proc/[0-9]*") // the pattern is good
		for _, dir := range all {
			name, _ := os.ReadFile(dir + "/comm") // the process may have gone
			if its, _ := os.Readlink(dir + "/ns/net"); string(name) == "skein-ingress\n" && its == strings.TrimSpace(network) {
				pid, _ := strconv.Atoi(filepath.Base(dir))
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// installGatewayAPI installs the definitions of some resources until the test ends.
func installGatewayAPI(t *testing.T, resources ...string) {
	t.Helper()
	module, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/gateway-api").Output()
	if err != nil {
		t.Fatal(err)
	}
	var files []string
	for _, r := range resources {
		files = append(files, "--filename="+filepath.Join(strings.TrimSpace(string(module)), "config", "crd", "standard", "gateway.networking.k8s.io_"+r+".yaml"))
	}
	kubectl(t, append([]string{"create"}, files...)...)
	t.Cleanup(func() { kubectl(t, append([]string{"delete", "--timeout=90s"}, files...)...) })
}
