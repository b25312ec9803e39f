# With these four files in /etc/skein, mode 0600, a peer passes `skein check --cis`. Read docs/operate/security.md
# first: images that are in no registry do not run any more.
authentication-config: /etc/skein/authentication.yaml
admission-control-config-file: /etc/skein/admission.yaml
enable-admission-plugins: [AlwaysPullImages, DenyServiceExternalIPs, EventRateLimit]
profiling: false
tls-min-version: VersionTLS13
audit-policy-file: /etc/skein/audit.yaml
audit-log-path: /var/lib/skein/audit.log
audit-log-maxage: 30
audit-log-maxbackup: 10
audit-log-maxsize: 100
seccomp-default: true
