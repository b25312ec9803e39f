package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"skein.dev/skein/api/hint"
)

// bucket is a Place in an S3-compatible store. Such a store shows an object once it is whole.
type bucket struct {
	client       *minio.Client
	name, prefix string
}

const (
	amazonEndpoint = "https://s3.amazonaws.com"
	// partSize is how much is in memory while a backup is sent; 10,000 parts are the most
	// that one may have.
	partSize = 16 << 20
	// requestTries bounds how often the library sends a request: the schedule has a
	// patience of its own.
	requestTries = 3
)

func openBucket(t Target) (*bucket, error) {
	name, prefix, _ := strings.Cut(strings.TrimPrefix(t.Location, bucketScheme), "/")
	at := t.Endpoint
	if at == "" {
		at = amazonEndpoint
	}
	u, err := url.Parse(at)
	if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" || strings.Trim(u.Path, "/") != "" {
		return nil, hint.Add(fmt.Errorf("endpoint %q: want the URL of an S3-compatible store", at), "for example https://minio.example.com:9000")
	}
	if name == "" {
		return nil, fmt.Errorf("%s: want %sBUCKET/PREFIX", t.Location, bucketScheme)
	}
	if t.AccessKey == "" || t.SecretKey == "" {
		return nil, hint.Add(fmt.Errorf("%s: credentials for the object store are missing", t.Location),
			"set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put them in ~/.aws/credentials")
	}
	client, err := minio.New(u.Host, &minio.Options{
		Creds: credentials.NewStaticV4(t.AccessKey, t.SecretKey, t.SessionToken), Secure: u.Scheme == "https", MaxRetries: requestTries,
	})
	if err != nil {
		return nil, fmt.Errorf("endpoint %s: %w", at, err)
	}
	return &bucket{client: client, name: name, prefix: strings.Trim(prefix, "/")}, nil
}

// FindStore completes t, if it is a bucket, by the endpoint and the credentials that Amazon's
// own tools would use here: from AWS_... in the environment, or ~/.aws/credentials.
func (t *Target) FindStore() error {
	if !t.Shared() {
		return nil
	}
	t.Endpoint = cmp.Or(t.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"))
	found, err := credentials.NewChainCredentials([]credentials.Provider{&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}}).GetWithContext(nil)
	if err != nil {
		return fmt.Errorf("find the credentials of %s: %w", t.Location, err)
	}
	t.AccessKey, t.SecretKey, t.SessionToken = found.AccessKeyID, found.SecretAccessKey, found.SessionToken
	return nil
}

func (b *bucket) key(name string) string { return path.Join(b.prefix, name) }

// List implements Place.
func (b *bucket) List(ctx context.Context) ([]Kept, error) {
	ctx, cancel := context.WithCancel(ctx) // ends the listing if this returns early
	defer cancel()
	var out []Kept
	for o := range b.client.ListObjects(ctx, b.name, minio.ListObjectsOptions{Prefix: b.key(namePrefix)}) {
		if o.Err != nil {
			return nil, b.explainError("list backups", o.Err)
		}
		if name, ok := ParseName(path.Base(o.Key)); ok {
			out = append(out, Kept{Name: name, Size: o.Size})
		}
	}
	return out, nil
}

// Write implements Place.
func (b *bucket) Write(ctx context.Context, name string, write func(io.Writer) error) error {
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := write(w)
		if err != nil {
			// Wrapped: the library takes a plain io.ErrUnexpectedEOF for the end of the data.
			err = fmt.Errorf("make the backup: %w", err)
		}
		written <- err
		_ = w.CloseWithError(err) // never fails
	}()
	_, err := b.client.PutObject(ctx, b.name, b.key(name), r, -1, minio.PutObjectOptions{
		PartSize: partSize, ContentType: "application/octet-stream",
		SendContentMd5:       true, // Object Lock requires a checksum, and this is the one that all stores know
		DisableContentSha256: true, // not all stores know bodies that are signed in chunks; Keep reads the backup back
	})
	_ = r.CloseWithError(errors.New("the object store stopped accepting data")) // ends write if it is not done
	if failed := <-written; failed != nil && (err == nil || errors.Is(err, failed)) {
		return failed
	}
	if err != nil {
		return b.explainError("upload to the object store", err)
	}
	return nil
}

// Open implements Place.
func (b *bucket) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	o, err := b.client.GetObject(ctx, b.name, b.key(name), minio.GetObjectOptions{})
	if err == nil {
		_, err = o.Stat() // the request
	}
	if err != nil {
		return nil, b.explainError("download from the object store", err)
	}
	return o, nil
}

// Remove implements Place.
func (b *bucket) Remove(ctx context.Context, name string) error {
	if err := b.client.RemoveObject(ctx, b.name, b.key(name), minio.RemoveObjectOptions{}); err != nil {
		return b.explainError("remove "+name, err)
	}
	return nil
}

// RemoveParts implements Place.
func (b *bucket) RemoveParts(ctx context.Context, abandoned func(string, time.Time) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var names []string
	for u := range b.client.ListIncompleteUploads(ctx, b.name, b.key(namePrefix), false) {
		if u.Err != nil {
			return b.explainError("list interrupted uploads", u.Err)
		}
		if name := path.Base(u.Key); abandoned(name, u.Initiated) {
			names = append(names, name)
		}
	}
	for _, name := range names {
		if err := b.client.RemoveIncompleteUpload(ctx, b.name, b.key(name)); err != nil {
			return b.explainError("remove an interrupted upload", err)
		}
	}
	return nil
}

// explainError says what was asked of which bucket, and what is to be done about the answer.
func (b *bucket) explainError(what string, err error) error {
	told := minio.ToErrorResponse(err)
	if told.StatusCode == http.StatusNotFound && told.Code != minio.NoSuchBucket {
		return fmt.Errorf("%s: bucket %s: %w", what, b.name, fs.ErrNotExist)
	}
	err = fmt.Errorf("%s: bucket %s at %s: %w", what, b.name, b.client.EndpointURL().Host, err)
	switch {
	case told.Code == minio.NoSuchBucket:
		return hint.Add(err, "create the bucket, or use another one")
	case told.StatusCode == http.StatusForbidden:
		return hint.Add(err, "the credentials must allow listing, reading, writing and deleting objects")
	}
	return err
}
