/** The list and the calendar of schedules. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Page as PageOf, Schedule } from "../types.ts";
import { at, change } from "../api.ts";
import { attempt, Dialog, notify } from "../dialog.tsx";
import { useLive } from "../live.ts";
import { useMay } from "../user.ts";
import {
  Ago, Empty, NoneVisible, Page, Pending, ResourceLink, Table, Tag,
} from "../components.tsx";
import type { Route } from "../route.ts";
import { clock, day } from "../format.ts";
import { Calendar } from "./calendar.tsx";
import { ScheduleDialog } from "./schedule.tsx";

type Question = { about: "edit"; of: Schedule | null } | { about: "delete"; of: Schedule } | null;

export function SchedulesPage({ route }: { route: Route }): JSX.Element {
  const { data, problem } = useLive<PageOf<Schedule>>("schedules?count=1000");
  const [question, setQuestion] = useState<Question>(null);
  const may = useMay();
  const close = () => { setQuestion(null); };
  const edit = (of: Schedule | null) => { setQuestion({ about: "edit", of }); };
  return (
    <Page title="Schedules">
      {may("configure") && (
        <div class="tools">
          <button class="primary" onClick={() => { edit(null); }}>New schedule</button>
        </div>
      )}
      {(problem ?? !data) && <Pending problem={problem} />}
      {data?.items.length === 0 && (
        <Empty>
          <NoneVisible what="schedules">There are no schedules yet.</NoneVisible> A schedule
          publishes a message at regular times, such as every morning at 6:00.
        </Empty>
      )}
      {data && data.items.length > 0 && (
        <>
          <Calendar
            schedules={data.items}
            route={route}
            open={may("configure") ? edit : undefined}
          />
          {data.next && <p class="callout">Only the first 1,000 schedules are shown.</p>}
          <div class="stacked">
            <Table label="Schedules" head={<Head />}>
              {data.items.map((one) => (
                <Row
                  key={one.name}
                  schedule={one}
                  edit={() => { edit(one); }}
                  end={() => { setQuestion({ about: "delete", of: one }); }}
                />
              ))}
            </Table>
          </div>
        </>
      )}
      {question?.about === "edit" && (
        <ScheduleDialog
          schedule={question.of}
          taken={data?.items.map((one) => one.name) ?? []}
          close={close}
        />
      )}
      {question?.about === "delete" && <Delete name={question.of.name} close={close} />}
    </Page>
  );
}

function Head(): JSX.Element {
  return (
    <>
      <th>Schedule</th>
      <th>Next run</th>
      <th class="wide">Last run</th>
      <th class="wide">Destination</th>
      <th><span class="unseen">Actions</span></th>
    </>
  );
}

interface RowProps {
  schedule: Schedule;
  edit: () => void;
  end: () => void;
}

function Row({ schedule, edit, end }: RowProps): JSX.Element {
  const { name, next: [next], ran, to, paused, problem } = schedule;
  const may = useMay();
  const run = () => attempt(async () => {
    await change("POST", at`schedules/${name}/run`);
    return `Ran schedule ${name}.`;
  });
  const pause = () => attempt(async () => {
    await change("PUT", at`schedules/${name}`, { paused: !paused });
    return paused ? `Resumed schedule ${name}.` : `Paused schedule ${name}.`;
  });
  return (
    <tr>
      <th scope="row">
        {name}{paused && <Tag isBad>paused</Tag>}{problem && <Tag isBad>blocked</Tag>}
        <span class="hint under">{schedule.about}, {schedule.zone}</span>
        {problem && <span class="hint under warn-text">The last run is blocked: {problem}</span>}
      </th>
      <td class="short">{next ? <>{day(next)}, {clock(next)}</> : "–"}</td>
      <td class="short wide">{ran ? <Ago since={ran} ago /> : "–"}</td>
      <td class="wide"><ResourceLink to={to} /></td>
      <td class="number">
        {may("publish") && (
          <button class="quiet small" aria-label={`Run now: ${name}`} onClick={run}>Run now</button>
        )}
        {may("configure") && (
          <>
            <button class="quiet small" onClick={pause}
              aria-label={`${paused ? "Resume" : "Pause"} ${name}`}>
              {paused ? "Resume" : "Pause"}
            </button>
            <button class="quiet small" aria-label={`Edit ${name}`} onClick={edit}>Edit</button>
            <button class="quiet small" aria-label={`Delete ${name}`} onClick={end}>Delete</button>
          </>
        )}
      </td>
    </tr>
  );
}

function Delete({ name, close }: { name: string; close: () => void }): JSX.Element {
  const act = async () => {
    await change("DELETE", at`schedules/${name}`);
    notify(`Deleted schedule ${name}.`);
  };
  return (
    <Dialog title={`Delete schedule ${name}?`} verb="Delete the schedule" isDangerous act={act}
      close={close}>
      <p>The schedule will stop publishing. Messages that it has already published are kept.</p>
    </Dialog>
  );
}
