package daemon_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
	"skein.dev/skein/link/presence"
)

// stolen is all that somebody has who took over a worker: what the mesh sent when it joined.
type stolen struct {
	reply identity.JoinReply
	raw   []byte
	cert  tls.Certificate
	key   []byte
	roots *x509.CertPool
	at    string // of the full peer
	req   identity.JoinRequest
}

// joinWorker joins a machine as a worker without starting anything on it.
func joinWorker(t *testing.T, to *apiPeer, name string) *stolen {
	t.Helper()
	raw, err := to.client.Discovery().RESTClient().Post().AbsPath(identity.TokensPath).
		Param("uses", "1").Param("ttl", "1h").Param("worker", "true").DoRaw(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var made identity.NewTokenReply
	if err := json.Unmarshal(raw, &made); err != nil {
		t.Fatal(err)
	}
	token, err := identity.ParseToken(made.Token)
	if err != nil || !token.Worker {
		t.Fatalf("token %+v, %v", token, err)
	}
	keys, err := identity.NewWorkerKey()
	if err != nil {
		t.Fatal(err)
	}
	requests, err := identity.Requests(member.Name(name), keys)
	if err != nil {
		t.Fatal(err)
	}
	w := &stolen{at: net.JoinHostPort("127.0.0.1", strconv.Itoa(to.config.Port)), req: identity.JoinRequest{
		Name: member.Name(name), ServerID: member.ServerID("server-" + name), Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")},
		Port: int32(freePort(t)), Requests: requests,
	}}
	var reply json.RawMessage
	if err := link.Post(t.Context(), w.at, token.CAHash, identity.JoinPath, made.Token, w.req, &reply); err != nil {
		t.Fatal(err)
	}
	w.raw, w.key = reply, keys[identity.UseWorker]
	if err := json.Unmarshal(reply, &w.reply); err != nil || w.reply.Worker == nil {
		t.Fatalf("the reply is no worker's: %v", err)
	}
	if w.cert, err = (identity.Pair{Chain: w.reply.Worker.Certificates[identity.UseWorker], Key: keys[identity.UseWorker]}).TLS(); err != nil {
		t.Fatal(err)
	}
	w.roots = x509.NewCertPool()
	w.roots.AppendCertsFromPEM(w.reply.Worker.Authorities[identity.Serving])
	return w
}

func (w *stolen) tls() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: w.roots, Certificates: []tls.Certificate{w.cert}, NextProtos: []string{"http/1.1"}}
}

// client returns a client of the API with the worker's certificate.
func (w *stolen) client(t *testing.T) *kubernetes.Clientset {
	t.Helper()
	c, err := kubernetes.NewForConfig(&rest.Config{Host: "https://" + w.at, QPS: -1, Transport: &http.Transport{TLSClientConfig: w.tls()}})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// connect opens the connection by which the worker counts as alive.
func (w *stolen) connect(t *testing.T) (*presence.Session, int) {
	t.Helper()
	conn, err := (&tls.Dialer{Config: w.tls()}).DialContext(t.Context(), "tcp", w.at)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", identity.WorkerPath, presence.Protocol); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReaderSize(oneByOne{conn}, 16), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusSwitchingProtocols {
		_ = conn.Close()
		return nil, resp.StatusCode
	}
	return presence.NewSession(conn, 0), resp.StatusCode
}

// serveNode answers probes in place of the worker's kubelet until stop is called.
func (w *stolen) serveNode(t *testing.T, port int) (stop func()) {
	t.Helper()
	cert, err := identity.Pair{Chain: w.reply.Worker.Certificates[identity.UseWorkerServer], Key: w.key}.TLS()
	if err != nil {
		t.Fatal(err)
	}
	l, err := tls.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)), &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}})
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = conn.Read(make([]byte, 1)) // the handshake, and the end
				_ = conn.Close()
			}()
		}
	}()
	stop = sync.OnceFunc(func() { _ = l.Close() })
	t.Cleanup(stop)
	return stop
}

// oneByOne keeps a buffered reader from reading ahead.
type oneByOne struct{ net.Conn }

func (c oneByOne) Read(b []byte) (int, error) { return c.Conn.Read(b[:1]) }

func TestWhoTakesOverAWorkerHasANodeAndNothingElse(t *testing.T) {
	first := apiOnly(t, "first")
	first.run(found)
	w := joinWorker(t, first, "w1")
	for _, secret := range []string{"serviceAccount\":\"", "sealing\":[", "gossip\":[", "PRIVATE KEY"} {
		if bytes.Contains(w.raw, []byte(secret)) {
			t.Errorf("the mesh has sent the worker something with %q", secret)
		}
	}
	if _, err := first.client.CoreV1().Secrets("default").Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "hush"}, Data: map[string][]byte{"k": []byte("v")},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	node, own := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "other"}}, w.client(t)
	if _, err := first.client.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	first.eventually("a worker registers its node", func() bool { // this replica may not know the worker yet
		_, err := own.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}}, metav1.CreateOptions{})
		return err == nil
	})
	if nodes, err := own.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{}); err != nil || len(nodes.Items) != 2 {
		t.Errorf("a worker's proxy needs the nodes: %v", err)
	}
	for what, try := range map[string]func() error{
		"read a Secret of no pod there": func() error {
			_, err := own.CoreV1().Secrets("default").Get(t.Context(), "hush", metav1.GetOptions{})
			return err
		},
		"write another Node": func() error {
			node.Labels = map[string]string{"x": "y"}
			_, err := own.CoreV1().Nodes().Update(t.Context(), node, metav1.UpdateOptions{})
			return err
		},
		"make a join token": func() error {
			return own.Discovery().RESTClient().Post().AbsPath(identity.TokensPath).Param("uses", "1").Param("ttl", "1h").Do(t.Context()).Error()
		},
		"read a backup": func() error {
			return own.Discovery().RESTClient().Post().AbsPath("/mesh/v1/backup").Do(t.Context()).Error()
		},
		"record a peer": func() error {
			return own.Discovery().RESTClient().Post().AbsPath("/apis/mesh.skein.dev/v1alpha1/peers").Body([]byte("{}")).Do(t.Context()).Error()
		},
	} {
		if err := try(); !apierrors.IsForbidden(err) {
			t.Errorf("a worker may %s: %v", what, err)
		}
	}
	dialer, err := link.NewDialer(link.Credentials{
		Self: w.req.ServerID, Certificate: func() (*tls.Certificate, error) { return &w.cert, nil },
		Roots: func() *x509.CertPool {
			peers := x509.NewCertPool()
			peers.AppendCertsFromPEM(w.reply.Worker.Authorities[identity.Peers])
			return peers
		},
		Mesh: func() link.Mesh {
			return link.Mesh{Cluster: w.reply.Worker.Cluster.ID, Incarnation: w.reply.Worker.Cluster.Incarnation}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, proto := range []link.Protocol{link.Raft, link.Peer, link.Gossip, link.Images} {
		if c, err := dialer.Dial(t.Context(), w.at, proto, ""); err == nil {
			_ = c.Close()
			t.Errorf("a worker speaks %s", proto)
		}
	}
}

func TestAWorkerLivesWhileItIsConnectedAndHearsThatItWasRemoved(t *testing.T) {
	first := apiOnly(t, "first")
	first.run(found)
	w := joinWorker(t, first, "w1")
	stopNode := w.serveNode(t, first.config.NodePort)
	session, code := w.connect(t)
	if session == nil {
		t.Fatalf("refused with %d", code)
	}
	if err := session.Send(presence.Message{Hello: &presence.Hello{Boot: "b", Version: "v"}}); err != nil {
		t.Fatal(err)
	}
	ctx, hangUp := context.WithCancel(t.Context())
	reports, ended := make(chan presence.Report, 100), make(chan error, 1)
	go func() {
		ended <- session.Run(ctx, func(m presence.Message) error {
			if m.Report != nil {
				reports <- *m.Report
			}
			return nil
		})
	}()
	health := func() (row status.Peer) {
		for _, p := range first.status().Peers {
			if p.Name == "w1" {
				row = p
			}
		}
		return row
	}
	first.eventually("the worker is alive", func() bool { return health().Health == string(member.Alive) && health().Worker })
	select {
	case r := <-reports:
		if len(r.Changed) == 0 || !r.Following {
			t.Errorf("the first report: %+v", r)
		}
	case err := <-ended:
		t.Fatalf("the connection has ended: %v", err)
	}
	stopNode()
	hangUp()
	t.Log("the connection has ended:", <-ended)
	first.eventually("a worker that neither speaks nor answers is dead", func() bool { return health().Health == string(member.Dead) })
	own, forever := w.client(t), metav1.ListOptions{TimeoutSeconds: new(int64(1e6))}
	nodes, err := own.CoreV1().Nodes().Watch(t.Context(), forever)
	if err != nil {
		t.Fatal(err)
	}
	pods, err := own.Discovery().RESTClient().Get().AbsPath(identity.WorkerPath+"/api/v1/pods").Param("watch", "true").Stream(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer pods.Close()
	if err := first.removeBy("w1", true); err != nil {
		t.Fatal(err)
	}
	for range nodes.ResultChan() { // until it is closed
	}
	_, _ = io.Copy(io.Discard, pods)
	first.eventually("its certificate is worthless", func() bool {
		_, err := w.client(t).CoreV1().Nodes().List(t.Context(), metav1.ListOptions{})
		return apierrors.IsUnauthorized(err)
	})
	if _, code := w.connect(t); code != http.StatusGone {
		t.Errorf("a worker that was removed hears %d", code)
	}
}
