package cli

import "maps"

// listExamples returns the examples for the help of our commands, by command path
// without "skein".
func listExamples() map[string]string {
	all := map[string]string{
		"up": `  skein up --detach                           # a cluster of one peer, running in the background
  skein up --name node1 --address 192.168.1.10 --detach
  skein up --config peer.yaml --detach        # a file whose keys are the flags below`,
		"join": `  skein join 192.168.1.10 --token-file token --detach
  ssh node1 skein token create | skein join node1 --token-file - --detach
  SKEIN_TOKEN_FILE=/run/skein.token skein join node1 --detach`,
		"start": `  skein start --detach                        # after a reboot
  skein start --peer 192.168.1.10 --detach    # all machines have other addresses, and no broadcasts get through`,
		"check": `  skein check                                 # before skein up or join
  skein check --overlay wireguard --port 7443
  skein check --cis -o json`,
		"stop": `  skein stop && skein start --detach          # containers keep running`,
		"promote": `  skein promote --token-file token
  ssh node1 skein token create | skein promote --token-file -`,
		"demote": `  ssh node1 skein token create --worker | skein demote --token-file -`,
		"witness": `  ssh node1 skein token create --witness | skein witness node1 --token-file -
  skein witness                               # on later starts`,
		"leave":  `  skein leave && skein reset --yes            # this machine is free for something else`,
		"remove": `  skein remove node1                          # its machine is lost for good`,
		"recover": `  skein recover                               # what would be kept, and what would be lost
  skein recover --yes`,
		"reset": `  skein reset --yes                           # leaves the cluster first`,
		"upgrade": `  skein upgrade --binary ./skein              # from any peer, as root
  ./skein upgrade --dry-run                   # preview an upgrade to this binary
  skein upgrade --back`,
		"status": `  skein status
  skein status -o json`,
		"ui": `  skein ui
  skein ui --kubeconfig ann.yaml -n shop
  ssh -t -L 8001:127.0.0.1:8001 node1 sudo skein ui --port 8001   # for the browser of a laptop`,
		"kubeconfig": `  skein kubeconfig --user bob > bob.yaml      # for Bob, who has no permissions yet
  skein create clusterrolebinding bob-view --clusterrole=view --user=bob
  skein kubeconfig --user ann --group dev --ttl 7d > ann.yaml
  skein create rolebinding dev-edit --clusterrole=edit --group=dev -n shop
  (umask 077; skein kubeconfig > admin.yaml)  # the administrator's own, for a laptop`,
		"token": `  skein token create
  skein token list
  skein token revoke abcdef`,
		"token create": `  skein token create                          # for one machine, within a day
  skein token create --uses 10 --ttl 7d
  skein token create --worker                 # for a machine that gets no key of the cluster
  skein token create --witness                # for a third machine that only votes
  (umask 077; skein token create > token)     # a file for skein join --token-file`,
		"token list": `  skein token list
  skein token list -o json`,
		"token revoke": `  skein token revoke abcdef                   # the ID, as shown by skein token list`,
		"ca": `  skein ca status
  skein ca rotate`,
		"ca status": `  skein ca status
  skein ca status -o json`,
		"ca rotate": `  skein ca rotate                                     # the old CAs are retired after 90 days, or with --finish
  skein remove node3 --force && skein ca rotate --now # node3 was stolen`,
		"sealing-key": `  skein sealing-key list
  skein sealing-key rotate`,
		"sealing-key list":    `  skein sealing-key list -o yaml`,
		"sealing-key rotate":  `  skein sealing-key rotate`,
		"sealing-key rewrite": `  skein sealing-key rewrite`,
		"service-account-key": `  skein service-account-key rotate
  skein service-account-key list              # an hour later: which key only checks?
  skein service-account-key drop 0123456789abcdef`,
		"service-account-key list":   `  skein service-account-key list -o yaml`,
		"service-account-key rotate": `  skein service-account-key rotate`,
		"service-account-key drop":   `  skein service-account-key drop 0123456789abcdef`,
		"setting": `  skein setting list
  skein setting change voters 3`,
		"setting list":   `  skein setting list -o json`,
		"setting change": `  skein setting change voters 3`,
		"version": `  skein version
  skein version -o json`,
	}
	maps.Copy(all, listImageAndLabExamples())
	maps.Copy(all, listSnapshotExamples())
	maps.Copy(all, listLinkExamples())
	return all
}

func listLinkExamples() map[string]string {
	return map[string]string{
		"link": `  skein link token west --pods 10.245.0.0/16 > token    # in east
  skein link add east --token-file token                # in west
  skein link list`,
		"link token": `  (umask 077; skein link token west --pods 10.245.0.0/16 > token)
  skein link token west --pods 10.245.0.0/16 --address 203.0.113.7    # this cluster is behind NAT`,
		"link add": `  skein link add east --token-file token`,
		"link list": `  skein link list
  skein link list -o json`,
		"link remove": `  skein link remove west`,
		"link resume": `  skein link resume                           # the cluster that was backed up is gone for good`,
	}
}

func listImageAndLabExamples() map[string]string {
	return map[string]string{
		"image": `  docker save app:1 | skein image import -
  skein image list`,
		"image import": `  skein image import app.tar
  skein image import app.tar --here           # the others get it when they need it
  docker save app:1 | skein image import -`,
		"image pull": `  skein image pull nginx:1.27 ghcr.io/me/app:2`,
		"image rm":   `  skein image rm nginx:1.27`,
		"image list": `  skein image list
  skein image list -o json`,
		"lab": `  skein lab up --peers 3 --images build/images
  export KUBECONFIG=$(skein lab kubeconfig)
  skein lab kill p1; skein status             # what does the cluster do?
  skein lab down`,
		"lab import": `  docker save app:1 | skein lab import -`,
		"lab exec":   `  skein lab exec p1 -- ip addr`,
		"lab cut":    `  skein lab cut p1 p2                         # from the rest; they reach each other`,
	}
}

func listSnapshotExamples() map[string]string {
	return map[string]string{
		"snapshot": `  (umask 077; skein snapshot key > backup.key)
  skein snapshot save backup --key-file backup.key
  skein snapshot restore backup --key-file backup.key --detach   # on a new machine`,
		"snapshot key": `  (umask 077; skein snapshot key > backup.key)`,
		"snapshot save": `  skein snapshot save backup --key-file backup.key
  skein snapshot save /backups/$(date +%F) --recipient age1...    # nightly, on a peer that cannot open it
  skein snapshot save - --recipient age1... | ssh store 'cat > backup'`,
		"snapshot schedule": `  skein snapshot schedule --every 6h --to /var/backups --key-file backup.key
  skein snapshot schedule --cron "30 3 * * *" --to s3://backups/prod --endpoint https://minio.example.com:9000 --keep 30 --recipient age1...
  skein snapshot schedule                     # the last ones, the next one, and what went wrong
  skein snapshot schedule --off`,
		"snapshot list": `  skein snapshot list
  skein snapshot list s3://backups/prod --endpoint https://minio.example.com:9000`,
		"snapshot show": `  skein snapshot show backup --key-file backup.key`,
		"snapshot diff": `  skein snapshot diff backup --key-file backup.key                 # since then
  skein snapshot diff monday tuesday --key-file backup.key -n shop --kind deploy,configmap`,
		"snapshot undo": `  skein snapshot undo deployment/web --to 3m
  skein snapshot undo namespace/shop --from backup --key-file backup.key
  skein snapshot undo configmap/settings -n shop --from s3://backups/prod/NAME --key-file backup.key --dry-run`,
		"snapshot restore": `  skein snapshot restore backup --key-file backup.key --detach`,
	}
}
