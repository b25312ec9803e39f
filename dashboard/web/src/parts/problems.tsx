// The list of problems that the overview and the mesh page share.
import type { JSX } from 'preact';
import { linkToList, linkToObject } from '../router.js';
import { Prose } from './basics.jsx';
import { Icon } from './icon.jsx';

/** One thing that is wrong. samples are some of the total objects of kind that have the problem. */
export interface Problem {
  level: 'good' | 'plain' | 'busy' | 'bad';
  title: string;
  detail?: string;
  remedy?: string;
  kind?: { id: string; namespaced: boolean };
  samples?: { namespace: string; name: string }[];
  total?: number;
  filter?: string;
}

/** Lists problems, the gravest first. */
export function Problems({ problems }: { problems: Problem[] }): JSX.Element {
  const sorted = problems.toSorted((a, b) => Number(b.level === 'bad') - Number(a.level === 'bad'));
  return (
    <ul class="problems">
      {sorted.map(({ level, title, detail, remedy, kind, samples = [], total = 0, filter }) => (
        <li class={level}>
          <Icon name={level} />
          <div>
            <h3>{title}</h3>
            {detail && <p>{detail}</p>}
            {remedy && (
              <p>
                <Prose text={remedy} />
              </p>
            )}
            {samples.length > 0 && (
              <p class="chips">
                {samples.map((meta) => (
                  <a href={linkToObject(kind, meta, undefined)}>
                    {meta.namespace}/{meta.name}
                  </a>
                ))}
                {total > samples.length && (
                  <a href={linkToList(kind, { filter })}>and {(total - samples.length).toLocaleString('en')} more</a>
                )}
              </p>
            )}
          </div>
        </li>
      ))}
    </ul>
  );
}
