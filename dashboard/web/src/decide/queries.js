// PromQL for the figures of objects. A workload's pods are known by their names, so deleted ones count too.

// What follows the name of a workload in those of its pods. Generated parts have no vowels.
const generated = '[bcdfghjklmnpqrstvwxz2456789]';
const podSuffixes = {
  pods: '',
  'deployments.apps': `-${generated}{1,10}-${generated}{5}`,
  'replicasets.apps': `-${generated}{5}`,
  'daemonsets.apps': `-${generated}{5}`,
  'statefulsets.apps': '-[0-9]+',
  'jobs.batch': `(?:-[0-9]+)?-${generated}{5}`,
  'cronjobs.batch': `-[0-9]+-${generated}{5}`,
};

/** Reports whether objects of a kind have figures. */
export const hasFigures = (kindID) => kindID === 'nodes' || kindID in podSuffixes;

/** Returns {cpu, memory, received, sent} for the named objects of a kind (null: all), each apart or summed up. */
export function formatQueries(kindID, names, { seconds, apart }) {
  const window = `[${Math.max(120, Math.round(seconds / 60))}s]`;
  const anyName = names ? names.map((name) => name.replace(/[^\w-]/g, '[.]')).join('|') : '.+';
  if (kindID === 'nodes') {
    const [sum, which] = [apart ? 'sum by (node)' : 'sum', `{node=~"${anyName}"}`];
    return {
      cpu: `${sum}(rate(node_cpu_usage_seconds_total${which}${window}))`,
      memory: `${sum}(node_memory_working_set_bytes${which})`,
    };
  }
  const suffix = podSuffixes[kindID];
  const pods = `pod=~"(${anyName})${suffix}"`;
  const sum = (each) =>
    apart ? `sum by (namespace, owner)(label_replace(${each}, "owner", "$1", "pod", "(.+)${suffix}"))` : `sum(${each})`;
  return {
    cpu: sum(`rate(container_cpu_usage_seconds_total{${pods},container!=""}${window})`),
    memory: sum(`container_memory_working_set_bytes{${pods},container!=""}`),
    received: sum(`rate(container_network_receive_bytes_total{${pods}}${window})`),
    sent: sum(`rate(container_network_transmit_bytes_total{${pods}}${window})`),
  };
}
