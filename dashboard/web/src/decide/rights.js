// What the result of a SelfSubjectRulesReview allows. It only decides what is shown: the API decides what is done.
// Where an authorizer cannot list its rules (incomplete), everything is offered.

const has = (list, value) => list?.includes('*') || list?.includes(value);

/** Reports whether rules allow a verb on a resource; name may be empty. */
export function isAllowed(rules, { verb, group, resource, subresource, name }) {
  const matches = (rule) =>
    has(rule.verbs, verb) &&
    has(rule.apiGroups, group) &&
    (subresource
      ? has(rule.resources, `${resource}/${subresource}`) || has(rule.resources, `*/${subresource}`)
      : has(rule.resources, resource)) &&
    (!rule.resourceNames?.length || rule.resourceNames.includes(name));
  return Boolean(rules.incomplete) || rules.resourceRules.some(matches);
}

/** Reports whether rules allow to get a path that is no resource. */
export function isPathAllowed(rules, path) {
  const covers = (url) => url === path || (url.endsWith('*') && path.startsWith(url.slice(0, -1)));
  return (
    Boolean(rules.incomplete) ||
    rules.nonResourceRules.some((rule) => has(rule.verbs, 'get') && rule.nonResourceURLs?.some(covers))
  );
}
