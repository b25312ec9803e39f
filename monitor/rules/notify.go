package rules

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/component"
)

// The Secret in kube-system that lists the receivers, and its key.
const (
	receiversSecret = "skein-alerting"
	receiversKey    = "receivers.yaml"
)

// The times of Alertmanager, with a shorter group_interval.
const (
	groupInterval  = time.Minute
	repeatInterval = 4 * time.Hour
	sendWithin     = 10 * time.Second
	maxPerMessage  = 100
)

// The times of Prometheus: an Alertmanager hears of an alert again after resendDelay, and keeps it
// for so many rounds.
const (
	resendDelay = time.Minute
	validRounds = 4
)

// receiver is told of the alerts that have the labels of Match, in one of three ways.
type receiver struct {
	Name           string            `json:"name"`
	Match          map[string]string `json:"match"`
	Webhook        *webhook          `json:"webhook"`
	Email          *email            `json:"email"`
	Alertmanager   *webhook          `json:"alertmanager"`
	RepeatInterval model.Duration    `json:"repeatInterval"` // 0: as its way has it
}

func (r *receiver) hasOneWay() bool {
	if r.Alertmanager != nil {
		return r.Webhook == nil && r.Email == nil
	}
	return (r.Webhook == nil) != (r.Email == nil)
}

// choosePauses returns the least time between two messages about a rule, and after how long one is
// repeated. An Alertmanager groups by itself, and forgets what is not repeated.
func (r *receiver) choosePauses() (least, repeat time.Duration) {
	if r.Alertmanager != nil {
		return 0, cmp.Or(time.Duration(r.RepeatInterval), resendDelay)
	}
	return groupInterval, cmp.Or(time.Duration(r.RepeatInterval), repeatInterval)
}

// topic is the rule that a message is about.
type topic struct {
	alertName string
	id        string        // see rule.id
	interval  time.Duration // of its evaluations
}

// delivery is what a receiver knows of the alerts of one rule.
type delivery struct {
	at     time.Time
	firing map[labels.Labels]bool
}

// notifier tells receivers. A round is one pass over the rules that are due.
type notifier struct {
	kit       component.Kit
	receivers []receiver
	secret    corev1.ObjectReference
	isRead    bool            // in this round
	hasFailed map[string]bool // in this round, by receiver
}

func (n *notifier) beginRound() { n.isRead, n.hasFailed = false, map[string]bool{} }

// readReceivers reads them from this peer's replica: a mesh without quorum is worth an alert. If
// it cannot, those known before stay.
func (n *notifier) readReceivers(ctx context.Context) {
	n.isRead = true
	secret, err := n.kit.Client.CoreV1().Secrets(metav1.NamespaceSystem).Get(ctx, receiversSecret, metav1.GetOptions{ResourceVersion: "0"})
	if apierrors.IsNotFound(err) {
		n.receivers = nil
	}
	if err != nil {
		return
	}
	n.secret = corev1.ObjectReference{APIVersion: "v1", Kind: "Secret", Namespace: secret.Namespace, Name: secret.Name, UID: secret.UID}
	var read []receiver
	isValid, names := yaml.UnmarshalStrict(secret.Data[receiversKey], &read) == nil && len(read) > 0, map[string]bool{"": true}
	for _, r := range read {
		isValid, names[r.Name] = isValid && !names[r.Name] && r.hasOneWay(), true
	}
	if !isValid { // the parser's error may quote a password
		n.recordWarning("%s must be a list of receivers, each with a unique name, optional match and repeatInterval, and one of webhook, email and alertmanager", receiversKey)
		return
	}
	n.receivers = read
}

func (n *notifier) recordWarning(format string, args ...any) {
	n.kit.Recorder.Eventf(&n.secret, nil, corev1.EventTypeWarning, "AlertNotSent", "Notify", format, args...)
}

// notifyReceivers sends each receiver the alerts of a rule if it has not heard of them as they are. What
// fails is tried again after the next evaluation.
func (n *notifier) notifyReceivers(ctx context.Context, about topic, state *ruleState) {
	if len(state.alerts) == 0 {
		state.deliveries = nil
		return
	}
	if !n.isRead {
		n.readReceivers(ctx)
	}
	if state.deliveries == nil {
		state.deliveries = map[string]*delivery{}
	}
	for _, r := range n.receivers {
		due, next := r.chooseNews(state.alerts, state.deliveries[r.Name], time.Now())
		if len(due) == 0 || n.hasFailed[r.Name] {
			continue
		}
		if err := r.sendAlerts(ctx, about, due); err != nil {
			n.hasFailed[r.Name] = !errors.Is(err, errBadMessage)
			n.recordWarning("receiver %s: %.500s", r.Name, err)
			continue
		}
		state.deliveries[r.Name] = next
	}
}

// chooseNews returns the alerts that a receiver is to be sent now, if any, and what it knows then.
func (r *receiver) chooseNews(all alerts, known *delivery, now time.Time) ([]*alert, *delivery) {
	if known == nil {
		known = &delivery{}
	}
	var due []*alert
	next := &delivery{at: now, firing: map[labels.Labels]bool{}}
	for _, a := range all.list() {
		isWanted := a.isFiring() || known.firing[a.labels] && !a.resolvedAt.IsZero()
		for name, value := range r.Match {
			isWanted = isWanted && a.labels.Get(name) == value
		}
		if isWanted {
			due = append(due, a)
		}
		if isWanted && a.isFiring() {
			next.firing[a.labels] = true
		}
	}
	least, repeat := r.choosePauses()
	if since := now.Sub(known.at); since < least || since < repeat && maps.Equal(known.firing, next.firing) {
		return nil, known
	}
	return due, next
}

func (r *receiver) sendAlerts(ctx context.Context, about topic, all []*alert) error {
	ctx, cancel := context.WithTimeout(ctx, sendWithin)
	defer cancel()
	switch {
	case r.Alertmanager != nil:
		_, repeat := r.choosePauses()
		return r.Alertmanager.postAlerts(ctx, all, time.Now().Add(validRounds*max(repeat, about.interval)))
	case r.Webhook != nil:
		return r.Webhook.postJSON(ctx, newMessage(r.Name, about, all))
	}
	return r.Email.sendMessage(ctx, newMessage(r.Name, about, all))
}

// message is the payload of Alertmanager's webhook, version 4.
type message struct {
	Version           string            `json:"version"`
	GroupKey          string            `json:"groupKey"`
	TruncatedAlerts   int               `json:"truncatedAlerts"`
	Status            string            `json:"status"`
	Receiver          string            `json:"receiver"`
	GroupLabels       map[string]string `json:"groupLabels"`
	CommonLabels      map[string]string `json:"commonLabels"`
	CommonAnnotations map[string]string `json:"commonAnnotations"`
	ExternalURL       string            `json:"externalURL"`
	Alerts            []messageAlert    `json:"alerts"`
}

type messageAlert struct {
	Status       string            `json:"status"`
	Labels       map[string]string `json:"labels"`
	Annotations  map[string]string `json:"annotations"`
	StartsAt     time.Time         `json:"startsAt"`
	EndsAt       time.Time         `json:"endsAt"`
	GeneratorURL string            `json:"generatorURL"`
	Fingerprint  string            `json:"fingerprint"`
}

// newMessage makes each rule a route of its own. Receivers keep one incident for a groupKey, and
// close it when a message with that key says "resolved".
func newMessage(receiver string, about topic, all []*alert) *message {
	groupKey := fmt.Sprintf("{}/{rule=%q}:{alertname=%q}", about.id, about.alertName)
	m := &message{
		Version: "4", GroupKey: groupKey, TruncatedAlerts: max(0, len(all)-maxPerMessage), Status: "resolved", Receiver: receiver,
		GroupLabels: map[string]string{"alertname": about.alertName}, CommonLabels: all[0].labels.Map(), CommonAnnotations: maps.Clone(all[0].annotations),
	}
	for _, a := range all {
		status := "resolved"
		if a.isFiring() {
			status, m.Status = "firing", "firing"
		}
		maps.DeleteFunc(m.CommonLabels, func(name, value string) bool { return a.labels.Get(name) != value })
		maps.DeleteFunc(m.CommonAnnotations, func(name, value string) bool { return a.annotations[name] != value })
		if len(m.Alerts) < maxPerMessage {
			m.Alerts = append(m.Alerts, messageAlert{
				Status: status, Labels: a.labels.Map(), Annotations: a.annotations, StartsAt: a.firedAt, EndsAt: a.resolvedAt, Fingerprint: fmt.Sprintf("%016x", a.labels.Hash()),
			})
		}
	}
	return m
}
