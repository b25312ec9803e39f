package aggregation

import (
	"context"
	"os"
	"sync"
	"time"

	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/transport"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	aggclient "k8s.io/kube-aggregator/pkg/client/clientset_generated/clientset"
	agginformers "k8s.io/kube-aggregator/pkg/client/informers/externalversions"
	availabilitymetrics "k8s.io/kube-aggregator/pkg/controllers/status/metrics"
	"k8s.io/kube-aggregator/pkg/controllers/status/remote"

	"skein.dev/skein/internal/noproxy"
)

const (
	// remoteCheckers bounds the checks of aggregated API servers at a time.
	remoteCheckers = 5
	// remoteResync is the period after which the informer shows all APIServices
	// again.
	remoteResync = 5 * time.Minute
)

// startAvailabilityChecks keeps the condition Available of the APIServices that lead to
// other servers: nothing is passed on to one that is not available. It costs
// informers of services and their endpoints, so it begins with the first one.
func (a *Aggregator) startAvailabilityChecks() error {
	first := make(chan struct{})
	var once sync.Once
	look := func(obj any) {
		if svc, ok := obj.(*apiregistrationv1.APIService); ok && svc.Spec.Service != nil {
			once.Do(func() { close(first) })
		}
	}
	_, err := a.APIServices().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: look, UpdateFunc: func(_, obj any) { look(obj) },
	})
	if err != nil {
		return err
	}
	return a.GenericAPIServer.AddPostStartHook("apiservice-status-remote-available-controller", func(c genericapiserver.PostStartHookContext) error {
		go func() {
			select {
			case <-c.Done():
				return
			case <-first:
			}
			if err := a.checkAvailability(c); err != nil {
				a.cfg.Log.ErrorContext(c, "cannot watch aggregated api servers", "err", err)
			}
		}()
		return nil
	})
}

// checkAvailability checks each of them every 30 seconds, until ctx ends.
func (a *Aggregator) checkAvailability(ctx context.Context) error {
	client, err := kubernetes.NewForConfig(a.cfg.Generic.LoopbackClientConfig)
	if err != nil {
		return err
	}
	registrations, err := aggclient.NewForConfig(a.cfg.Generic.LoopbackClientConfig)
	if err != nil {
		return err
	}
	informers := a.cfg.Informers(client)
	// Not the aggregator's informer of APIServices: that one may be stopping
	// by now, and the checker cannot be made on one that has stopped.
	// The checker looks at each every 30 seconds, which a factory without a
	// period of its own would not let it: one that died would stay available.
	services := agginformers.NewSharedInformerFactory(registrations, remoteResync)
	checker, err := remote.New(services.Apiregistration().V1().APIServices(),
		informers.Core().V1().Services(), informers.Discovery().V1().EndpointSlices(),
		registrations.ApiregistrationV1(), &transport.DialHolder{Dial: noproxy.DialAlias}, a.readClientCert,
		noproxy.AliasResolver{Resolver: a.cfg.Objects}, availabilitymetrics.New())
	if err != nil {
		return err
	}
	services.Start(ctx.Done())
	informers.Start(ctx.Done())
	checker.Run(remoteCheckers, ctx.Done())
	return nil
}

// readClientCert reads the certificate and key that are shown to aggregated API
// servers: asked by a stranger they may refuse to tell what they serve.
func (a *Aggregator) readClientCert() (cert, key []byte) {
	if a.cfg.CertFile == "" {
		return nil, nil
	}
	cert, err := os.ReadFile(a.cfg.CertFile)
	if err == nil {
		key, err = os.ReadFile(a.cfg.KeyFile)
	}
	if err != nil {
		a.cfg.Log.Error("certificate for aggregated api servers is unreadable", "err", err)
		return nil, nil
	}
	return cert, key
}
