package credentials

import "testing"

func TestALoginIsForItsRegistryAndPath(t *testing.T) {
	for _, c := range []struct {
		host, image string
		want        bool
	}{
		{"registry.test", "registry.test/app:1", true},
		{"https://registry.test", "registry.test/app:1", true},
		{"http://registry.test/v2/", "registry.test/app:1", true},
		{"registry.test:5000", "registry.test:5000/app", true},
		{"registry.test", "registry.test:5000/app", false},
		{"registry.test", "registry.test.evil.test/app", false},
		{"registry.test/team", "registry.test/team/app", true},
		{"registry.test/team", "registry.test/teams/app", false},
		{"registry.test/team", "registry.test/app", false},
		{"*.registry.test", "eu.registry.test/app", true},
		{"*.registry.test", "registry.test/app", false},
		{"*.registry.test", "a.b.registry.test/app", false},
		{"https://index.docker.io/v1/", "nginx", true},
		{"https://index.docker.io/v1/", "library/nginx:1", true},
		{"docker.io", "docker.io/library/nginx", true},
		{"docker.io", "registry.test/nginx", false},
		{"docker.io", "Evil/nginx", false},
		{"localhost:5000", "localhost:5000/app", true},
		{"localhost", "localhost/app", true},
		{"registry.test/team/app", "registry.test/team/app:1", true},
		{"*.dkr.*.cloud.test", "1.dkr.eu.cloud.test/app", true},
		{"app*.test/team", "app1.test/team/a", true},
		{"*.test", "a.test:5000/app", false},
		{"[::1]:5000", "[::1]:5000/app", true},
	} {
		if got := matchesImage(c.host, c.image); got != c.want {
			t.Errorf("login for %s, image %s: got %v, want %v", c.host, c.image, got, c.want)
		}
	}
}

func TestAnImagesNameWithoutTagAndDigest(t *testing.T) {
	for in, want := range map[string]string{
		"app": "app", "app:1": "app", "r.test:5000/app": "r.test:5000/app", "r.test:5000/app:1": "r.test:5000/app",
		"r.test/app@sha256:abc": "r.test/app", "r.test/app:1@sha256:abc": "r.test/app",
	} {
		if got := RepositoryOf(in); got != want {
			t.Errorf("%s: got %s, want %s", in, got, want)
		}
	}
}
