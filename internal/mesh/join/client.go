package join

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/link"
	"skein.dev/skein/network"
	"skein.dev/skein/raftstore/fsm"
)

// Applicant is a machine that asks to be admitted.
type Applicant struct {
	preflight.Config
	// Wanted are the cluster-wide settings as its own configuration has them. Those that Given names must be the mesh's.
	Wanted datadir.Settings
	Given  []string
	VIP    string // likewise, but a difference is only reported
	// Volumes describes the volumes on its disk, "" if it has none.
	Volumes func() string
	// SaveConfig writes its configuration as that of m, with the mesh's settings.
	SaveConfig func(m datadir.Machine, s datadir.Settings) error
}

// Invitation names a peer of the mesh to join, and the join token.
type Invitation struct {
	Address string       // of a peer, as people write it
	Token   string       // of the mesh
	Say     func(string) // told what the new peer will miss; may be nil
}

// Join makes the data directory of a peer that joins a mesh. Its
// cluster-wide settings are replaced by the mesh's. It starts nothing. First
// it finds out whether the machine can be a peer and each side reaches the other:
// if not, nothing is stored here nor there. When it fails later it leaves nothing
// behind, unless the mesh may have admitted the machine: then the same call, with
// the same token, can be repeated.
func Join(ctx context.Context, c Applicant, in Invitation, now time.Time) error {
	if err := datadir.CheckUnused(c.DataDir); err != nil {
		return err
	}
	if err := datadir.CheckNoStore(c.DataDir); err != nil {
		return err
	}
	t, err := identity.ParseToken(in.Token)
	if err != nil {
		return err
	}
	address, err := ParseAddress(in.Address)
	if err != nil {
		return err
	}
	at, err := ReachPeer(ctx, address)
	if err != nil {
		return err
	}
	if c.FoundAddresses { // on a machine with several networks peers must be in one
		if c.Addresses, err = hostaddr.Find(at.Addr()); err != nil {
			return err
		}
	}
	j := &joiner{Applicant: c, token: t, at: at, say: in.Say}
	if err = j.joinCluster(ctx, now); errors.Is(err, errEnoughFull) {
		j.token.Worker = true // it tells what to ask for; the mesh goes by its record
		err = j.joinCluster(ctx, now)
	}
	if err != nil {
		return fmt.Errorf("join %s: %w", address, err)
	}
	return nil
}

// errEnoughFull says that the mesh wants the machine as a worker.
var errEnoughFull = errors.New("the cluster has enough full peers")

// joiner is a machine on its way into the mesh.
type joiner struct {
	Applicant

	token identity.Token
	at    netip.AddrPort // the peer that it asks
	say   func(string)
	key   []byte // by which the mesh knows the machine; nil: it is new there
}

func (j *joiner) joinCluster(ctx context.Context, now time.Time) (err error) {
	attempt, req, err := j.makeRequest()
	if err != nil {
		return err
	}
	r := &datadir.Record{Name: req.Name, ServerID: req.ServerID}
	if err := j.checkBeforehand(ctx, req); err != nil {
		return err
	}
	if !attempt.resumed { // from here on, all keys in the directory are this attempt's
		if err := datadir.SetRemainsAside(j.DataDir); err != nil {
			return err
		}
	}
	if err := attempt.writeOnce(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, attempt.removeUnlessOpen(err)) }()
	if attempt.resumed { // and was cut off, maybe with the mesh's keys written
		if err := os.RemoveAll(string(j.Keys())); err != nil {
			return fmt.Errorf("remove the keys of the previous join attempt: %w", err)
		}
	}
	var reply identity.JoinReply
	if err := j.postJoin(ctx, req, &reply); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(string(j.Keys())))
		}
	}()
	if reply.Worker != nil {
		return storeWorker(r, j.Applicant, *reply.Worker, attempt.Keys)
	}
	return storeBundle(r, j.Applicant, reply.Bundle, attempt.Keys, now)
}

// makeRequest returns the request to join, and the attempt that has its keys.
func (j *joiner) makeRequest() (*joinAttempt, identity.JoinRequest, error) {
	req := identity.JoinRequest{
		Name: member.Name(j.Name), Addresses: j.Addresses, Port: int32(j.Port), Zone: j.Zone,
		APIOnly: j.APIOnly, Declines: j.Declines, FeatureLevel: fsm.MaxLevel,
		MayBeWorker: !j.token.Worker && j.key == nil && !j.APIOnly,
	}
	attempt, err := findAttempt(j.DataDir, j.token.Worker)
	if err != nil {
		return nil, req, err
	}
	if j.key != nil {
		attempt.Keys[ownUse(j.token.Worker)] = j.key
	}
	req.ServerID = attempt.ServerID
	req.Requests, err = identity.Requests(req.Name, attempt.Keys)
	return attempt, req, err
}

// askAdmission returns why the mesh would not admit the machine. Neither side changes anything.
func (j *joiner) askAdmission(ctx context.Context) error {
	_, req, err := j.makeRequest()
	if err != nil {
		return err
	}
	req.Callback = &identity.Callback{} // its ports are in use
	return j.postJoin(ctx, req, &identity.JoinCheck{})
}

func (j *joiner) postJoin(ctx context.Context, req identity.JoinRequest, out any) error {
	return link.Post(ctx, j.at.String(), j.token.CAHash, identity.JoinPath, j.token.String(), req, out)
}

// checkBeforehand returns why this machine cannot join, which changes nothing on
// either side: what it lacks itself, what the mesh has against it, and where one
// of them does not reach the other.
func (j *joiner) checkBeforehand(ctx context.Context, req identity.JoinRequest) error {
	held, m := preflight.Look(ctx, j.Config)
	defer held.Close()
	if err := errors.Join(preflight.Judge(j.Config, m), j.ProbeEngine(ctx)); err != nil {
		return err
	}
	called := answerCalls(ctx, held)
	req.Callback = &called
	var check identity.JoinCheck
	undo := func() error { return nil }
	if !m.HasPeer { // else the firewall has the peer's rules already
		undo = j.AdmitCallback(ctx, j.at.Addr())
	}
	asked := time.Now()
	err := j.postJoin(ctx, req, &check)
	answered := time.Now()
	if err != nil {
		err = j.ExplainClosedPorts(ctx, ExplainError(err), j.at.Addr())
	}
	if left := undo(); left != nil {
		j.sayLine(fmt.Sprintf("the firewall stays open for %s: %v", j.at.Addr(), left))
	}
	if err != nil {
		return err
	}
	if n := check.EnoughFullPeers; n > 0 {
		j.sayLine(fmt.Sprintf("the cluster has %d full peers, and each one slows down writes: this machine joins as a worker. "+
			"`skein promote` makes it a full peer anyway; `skein setting change %s` changes the limit", n, setting.FullPeers))
		return errEnoughFull
	}
	own, err := hostaddr.List()
	if err != nil {
		return err
	}
	if err := errors.Join(
		judgeClock(asked, answered, check.Time), j.judgeSettings(check.Settings), j.checkNetwork(check),
		preflight.ExplainRemoteFirewall(ctx, judgePeers(j.findUnreached(ctx, check.Peers), own), j.at),
	); err != nil {
		return err
	}
	for _, line := range check.Advice {
		j.sayLine(line)
	}
	return nil
}

// checkNetwork trusts an address that the user has given. WireGuard sends from whichever fits.
func (j *joiner) checkNetwork(check identity.JoinCheck) error {
	if !j.FoundAddresses || j.APIOnly || check.Settings["overlay"] == string(network.OverlayWireGuard) {
		return nil
	}
	return hostaddr.CheckSameNetwork(j.at.Addr(), j.Addresses[0], check.Peers)
}

// ExplainError adds what to do if the peer that was asked is not trusted.
func ExplainError(err error) error {
	if bad, ok := errors.AsType[x509.CertificateInvalidError](err); ok && bad.Reason == x509.Expired {
		return hint.Add(fmt.Errorf("this machine's clock shows %s, a time at which the cluster's certificate is not valid", time.Now().Format(time.RFC1123)), "set it (`timedatectl set-ntp true`, `date`)")
	}
	if errors.Is(err, link.ErrPin) {
		return hint.Add(err, "`skein token create` there prints one for that cluster")
	}
	return err
}

func (j *joiner) sayLine(line string) {
	if j.say != nil {
		j.say(line)
	}
}

// findUnreached returns the peers that this machine does not reach.
func (j *joiner) findUnreached(ctx context.Context, peers []identity.PeerAddress) []identity.PeerAddress {
	ctx, cancel := context.WithTimeout(ctx, callWithin)
	defer cancel()
	reached := make([]bool, len(peers))
	var all sync.WaitGroup
	for i, p := range peers {
		all.Go(func() {
			d := tls.Dialer{Config: link.Pinned(j.token.CAHash)}
			conn, err := d.DialContext(ctx, "tcp", p.Address)
			if reached[i] = err == nil; reached[i] {
				_ = conn.Close() // nothing was said
			}
		})
	}
	all.Wait()
	var out []identity.PeerAddress
	for i, p := range peers {
		if !reached[i] {
			out = append(out, p)
		}
	}
	return out
}

// judgeSettings refuses what the configuration file says otherwise than the mesh, and a mesh
// whose tunnel this kernel lacks. Of another virtual address it only warns: the mesh's may have been
// changed since the file was written.
func (j *joiner) judgeSettings(mesh map[string]string) error {
	s, err := datadir.DecodeSettings(mesh)
	if err != nil {
		return err
	}
	if vip := cmp.Or(mesh[setting.VIP], setting.None); j.VIP != "" && j.VIP != vip {
		j.sayLine(fmt.Sprintf("vip %s in the configuration file applies only when a cluster is created: this one has %s, which `skein setting change vip` changes", j.VIP, vip))
	}
	theirs := s.Encode()
	ours := j.Wanted.Encode()
	for _, name := range j.Given {
		if ours[name] != theirs[name] {
			return hint.Add(fmt.Errorf("%s %s: the cluster has %s", name, ours[name], theirs[name]), "remove it from the configuration file: a joining peer gets it from the cluster")
		}
	}
	if j.APIOnly {
		return nil
	}
	return preflight.CheckTunnel(s.Overlay)
}

// ParseAddress reads where a peer is, as people write it: a host, one with
// a port, or the URL of its API.
func ParseAddress(text string) (string, error) {
	host := strings.TrimSuffix(strings.TrimPrefix(text, "https://"), "/")
	port := strconv.Itoa(link.DefaultPort)
	if h, p, err := net.SplitHostPort(host); err == nil {
		host, port = h, p
	}
	host = strings.Trim(host, "[]")
	_, badPort := strconv.ParseUint(port, 10, 16)
	_, noAddress := netip.ParseAddr(host)
	if badPort != nil || noAddress != nil && (host == "" || strings.ContainsAny(host, ":/@ ")) {
		return "", hint.Add(fmt.Errorf("address %q: it has no host", text), "use a host name or an IP address, with :PORT if the port is not 6443")
	}
	return net.JoinHostPort(host, port), nil
}

// reachWithin bounds the first connection to the peer that the user has named.
const reachWithin = 5 * time.Second

// ReachPeer returns at which address a peer takes connections.
func ReachPeer(ctx context.Context, address string) (netip.AddrPort, error) {
	conn, err := (&net.Dialer{Timeout: reachWithin}).DialContext(ctx, "tcp", address)
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return netip.AddrPort{}, hint.Add(fmt.Errorf("join %s: cannot resolve the name: %w", address, err), "use the IP address that `skein status` shows there")
	}
	if err != nil {
		_, port, _ := net.SplitHostPort(address)
		var to netip.AddrPort
		if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Addr != nil {
			to, _ = netip.ParseAddrPort(failed.Addr.String()) // without it the hint names no command
		}
		return netip.AddrPort{}, preflight.ExplainRemoteFirewall(ctx, hint.Add(
			fmt.Errorf("join %s: no peer can be reached there: %w", address, err),
			"check that it is running (`skein status` there) and that its firewall allows this machine on TCP port "+port,
		), to)
	}
	defer func() { _ = conn.Close() }()
	at, ok := conn.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return netip.AddrPort{}, fmt.Errorf("join %s: %s is not a TCP address", address, conn.RemoteAddr())
	}
	return netip.AddrPortFrom(at.AddrPort().Addr().Unmap(), uint16(at.Port)), nil
}

// storeBundle writes keys, certificates and settings from the mesh's reply to the data directory.
func storeBundle(r *datadir.Record, c Applicant, b identity.Bundle, keys map[identity.Use][]byte, now time.Time) error {
	if err := datadir.MakePrivate(c.DataDir); err != nil {
		return err
	}
	keyring, err := b.Keyring()
	if err != nil {
		return err
	}
	pairs, err := b.Pairs(keys)
	if err != nil {
		return err
	}
	if err := c.Keys().Create(keyring); err != nil {
		return err
	}
	for use, p := range pairs {
		if err := c.Keys().Put(use, p); err != nil {
			return err
		}
	}
	if r.Settings, err = datadir.DecodeSettings(b.Settings); err != nil {
		return err
	}
	if !c.APIOnly {
		if r.PodCIDRs, err = roster.ParsePrefixes(b.Settings[roster.PodCIDRSetting]); err != nil {
			return err
		}
	}
	r.Seeds = b.Peers
	certs, _, err := c.Keys().Ensure(keyring, r.DescribeMachine(c.Addresses), now)
	if err != nil {
		return err
	}
	if err := datadir.WriteKubeconfig(c.Machine, keyring.CAPEM(identity.Serving), "admin", certs[identity.UseAdmin]); err != nil {
		return err
	}
	return r.CreateFiles(c.Machine, func() error { return c.SaveConfig(c.Machine, r.Settings) })
}

// judgeClock returns an error if this machine's clock is far from that of the
// mesh; asked and answered are its own times around the question.
func judgeClock(asked, answered, theirs time.Time) error {
	apart := asked.Add(answered.Sub(asked) / 2).Sub(theirs).Round(time.Second)
	way := "ahead of"
	if apart < 0 {
		way, apart = "behind", -apart
	}
	if theirs.IsZero() || apart <= member.MaxClockSkew {
		return nil
	}
	return hint.Add(
		fmt.Errorf("the clock of this machine is %v %s the cluster's", apart, way),
		"set it here (`timedatectl set-ntp true`, `date`), or there if that one is wrong",
	)
}

// judgePeers returns which of the peers that live this machine cannot reach,
// and what must be done about it there. own are this machine's addresses.
func judgePeers(unreached []identity.PeerAddress, own []netip.Addr) error {
	var errs []error
	for _, p := range unreached {
		at, err := netip.ParseAddrPort(p.Address)
		if err == nil && slices.Contains(own, at.Addr()) {
			errs = append(errs, hint.Add(
				fmt.Errorf("%s uses the address %s, which this machine also has", p.Name, at.Addr()),
				fmt.Sprintf("on %s, run `skein stop` and `skein start --address` with an address that others can reach", p.Name),
			))
			continue
		}
		errs = append(errs, hint.Add(
			fmt.Errorf("%s cannot be reached from here at %s/tcp", p.Name, p.Address),
			fmt.Sprintf("open it in the firewall of %s, or run `skein stop` and `skein start --address` there with a reachable address", p.Name),
		))
	}
	return errors.Join(errs...)
}
