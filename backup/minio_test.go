package backup_test

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"skein.dev/skein/backup"
)

// startMinIO returns a bucket with Object Lock and a default retention, and a client of its store.
func startMinIO(t *testing.T) (backup.Target, *minio.Client) {
	t.Helper()
	program := filepath.Join(os.Getenv("SERVERS"), "conda/bin/minio")
	if _, err := os.Stat(program); err != nil || os.Getenv("NIGHTLY") == "" {
		t.Skip("it needs NIGHTLY=1, and SERVERS=DIR after `provision/servers.sh DIR`")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = l.Close()
	target := backup.Target{Location: "s3://locked/mesh", Endpoint: "http://" + l.Addr().String(), AccessKey: "tester", SecretKey: "confidential"}
	cmd := exec.CommandContext(t.Context(), program, "server", "--quiet", "--address", l.Addr().String(), t.TempDir())
	cmd.Env = []string{
		"HOME=" + t.TempDir(), "MINIO_ROOT_USER=" + target.AccessKey, "MINIO_ROOT_PASSWORD=" + target.SecretKey,
		"MINIO_BROWSER=off", "MINIO_UPDATE=off", "MINIO_CI_CD=1", "MINIO_SITE_REGION=eu-test-1",
	}
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	client, err := minio.New(l.Addr().String(), &minio.Options{Creds: credentials.NewStaticV4(target.AccessKey, target.SecretKey, ""), Region: "eu-test-1", MaxRetries: 1})
	if err != nil {
		t.Fatal(err)
	}
	for range 600 {
		if err = client.MakeBucket(t.Context(), "locked", minio.MakeBucketOptions{ObjectLocking: true}); err == nil {
			err = client.SetObjectLockConfig(t.Context(), "locked", new(minio.Compliance), new(uint(1)), new(minio.Days))
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	if err != nil {
		t.Fatal(err)
	}
	return target, client
}

func TestRealStoreWithObjectLockTakesABackupAndKeepsItAfterItsRemoval(t *testing.T) {
	target, client := startMinIO(t)
	p, n := openPlace(t, target), name("p1", 1, time.Now()).String()
	if _, err := backup.Keep(t.Context(), p, n, writeText(strings.Repeat("two parts", 2<<20))); err != nil {
		t.Fatal(err)
	}
	kept, err := client.StatObject(t.Context(), "locked", "mesh/"+n, minio.StatObjectOptions{})
	if got := listNames(t, p); err != nil || len(got) != 1 || got[0] != n || kept.Metadata.Get("X-Amz-Object-Lock-Mode") != "COMPLIANCE" {
		t.Fatalf("listed %v, with %v, %v", got, kept.Metadata, err)
	}
	if err := p.RemoveParts(t.Context(), func(string, time.Time) bool { return true }); err != nil {
		t.Error(err)
	}
	if err := p.Remove(t.Context(), n); err != nil || len(listNames(t, p)) > 0 {
		t.Errorf("it is still listed: %v", err)
	}
	if _, err := client.StatObject(t.Context(), "locked", "mesh/"+n, minio.StatObjectOptions{VersionID: kept.VersionID}); err != nil {
		t.Errorf("the locked version: %v", err)
	}
}
