package setting_test

import (
	"fmt"
	"strings"
	"testing"

	"skein.dev/skein/api/setting"
)

func TestSANsGetOneSpelling(t *testing.T) {
	for value, want := range map[string]string{
		"none":                                "none",
		"API.Example.com., api.example.com":   "api.example.com",
		"nas *.K8s.example.com,":              "nas,*.k8s.example.com",
		"[2001:DB8:0::1],::ffff:203.0.113.7":  "2001:db8::1,203.0.113.7",
		"xn--bro-hoa.example,1password.co.uk": "xn--bro-hoa.example,1password.co.uk",
	} {
		if got, err := setting.ParseSANs(value); err != nil || got.String() != want {
			t.Errorf("%q: got %s, %v, want %s", value, got, err, want)
		}
	}
}

func TestAMistakeInASANIsExplained(t *testing.T) {
	var many []string
	for i := range setting.MaxSANs + 1 {
		many = append(many, fmt.Sprintf("n%d.example", i))
	}
	if _, err := setting.ParseSANs(strings.Join(many[1:], ",")); err != nil {
		t.Errorf("as many as are allowed: %v", err)
	}
	for value, want := range map[string]string{
		"":                             "or none",
		"a.example,none":               "cannot be combined",
		"https://api.example.com:6443": "only its host, api.example.com",
		"api.example.com:6443":         "give only api.example.com",
		"[2001:db8::1]:6443":           "give only 2001:db8::1",
		"10.0.0.0/24":                  "range",
		"0.0.0.0":                      "clients connect to",
		"fe80::1%eth0":                 "zone",
		"10.0.0.256":                   "neither",
		"a_b.example":                  "neither",
		"a..example":                   "neither",
		".":                            "neither",
		strings.Repeat("a", 64):        "neither",
		"büro.example":                 "Punycode",
		"*":                            "wildcard",
		"*.com":                        "wildcard",
		"a.*.example.com":              "wildcard",
		strings.Join(many, ","):        "at most 64",
	} {
		if err := setting.Check(setting.TLSSAN, value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %v, want %q in it", value, err, want)
		}
	}
}

func TestSANsMatchAsClientsMatchThem(t *testing.T) {
	sans := setting.SANs{"api.example", "*.k8s.example", "2001:db8::1"}
	for host, want := range map[string]bool{
		"API.example.": true, "a.k8s.example": true, "2001:db8:0::1": true, "k8s.example": false, "a.b.k8s.example": false, "": false,
	} {
		if _, got := sans.Match(host); got != want {
			t.Errorf("%q: got %t, want %t", host, got, want)
		}
	}
}
