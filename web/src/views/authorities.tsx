// Lists the named CAs and their certificates, and revokes these.

import { useState } from "preact/hooks";
import { printed } from "../api/command";
import { usePoll } from "../api/live";
import type { Printed } from "../api/types";
import { useCaller } from "../caller";
import { count } from "../format";
import { Field, Opens, OperationDialog } from "../parts/action";
import { Badge, Card, Heading, Loaded, Table, toneOf } from "../parts/basics";
import { CauseAndRemedy } from "./health";

const EVERY_MS = 10_000;
const ROWS_MAX = 200;
const TONES = { valid: "good", due: "warn", expired: "idle", revoked: "bad", retired: "idle" } as const;

const day = (time: string) => time.slice(0, 10);

export function Authorities() {
  const words = ["ca", "ls"];
  const live = usePoll("authorities", EVERY_MS, (signal) => printed<"ca-ls">({ words }, signal));
  return (
    <>
      <Heading title="Certificates" />
      <Loaded live={live} waiting="Listing CAs">
        {({ authorities }) => (
          <Card title="Certificate authorities" words={words}>
            <Table
              columns={["CA", "State", "Valid", "Due", "Revoked", "Cause and remedy"]}
              empty="There are no CAs. `muster ca create NAME` creates one."
            >
              {authorities.map(({ name, condition, valid, due, revoked }) => (
                <tr key={name}>
                  <td>
                    <a href={`#/certificates/${name}`}>{name}</a>
                  </td>
                  <td>
                    <Badge state={condition.state} tone={toneOf(condition.state)} />
                  </td>
                  <td>{count(valid)}</td>
                  <td>{count(due)}</td>
                  <td>{count(revoked)}</td>
                  <td class="text">
                    <CauseAndRemedy condition={condition} />
                  </td>
                </tr>
              ))}
            </Table>
          </Card>
        )}
      </Loaded>
    </>
  );
}

export function Authority({ name }: { name: string }) {
  const words = ["ca", "show", name];
  const live = usePoll(name, EVERY_MS, (signal) => printed<"ca-show">({ words }, signal));
  const [filter, setFilter] = useState("");
  const matches = ({ name, names, serial, node }: Printed["CertificateSummary"]) =>
    [name, ...names, serial, node].join(" ").toLowerCase().includes(filter.trim().toLowerCase());
  return (
    <>
      <Heading title={`CA ${name}`} />
      <Loaded live={live} waiting="Listing certificates">
        {({ authority, certificates, pem }) => (
          <>
            <Card title="Keys" tone={toneOf(authority.condition.state)}>
              <Table columns={["Subject", "Use", "Expires", "SHA-256"]} empty="">
                {authority.keys.map((key) => (
                  <tr key={key.hash}>
                    <td>{key.subject}</td>
                    <td>{key.signs ? "signs" : "trusted"}</td>
                    <td>{day(key.not_after)}</td>
                    <td class="text">
                      <code>{key.fingerprint.replace(/.{8}\B/g, "$& ")}</code>
                    </td>
                  </tr>
                ))}
              </Table>
              <div>
                <a href={`data:application/x-pem-file,${encodeURIComponent(pem)}`} download={`${name}.pem`}>
                  Download the certificate of the CA
                </a>
              </div>
            </Card>
            <Card title={certificates.length > ROWS_MAX ? `The newest ${ROWS_MAX}` : "Issued"} words={words}>
              <Field label="Filter" value={filter} set={setFilter} />
              <Table
                columns={["Name", "Kind", "State", "Expires", "Node", "Action"]}
                empty="There are no such certificates. `muster ca issue` creates one."
              >
                {certificates
                  .filter(matches)
                  .slice(-ROWS_MAX)
                  .reverse()
                  .map((certificate) => (
                    <Row ca={name} certificate={certificate} key={certificate.serial} />
                  ))}
              </Table>
            </Card>
          </>
        )}
      </Loaded>
    </>
  );
}

function Row({ ca, certificate }: { ca: string; certificate: Printed["CertificateSummary"] }) {
  const { name, serial, state, node } = certificate;
  const { isAdmin } = useCaller();
  return (
    <tr>
      <td class="text">
        <strong>{name}</strong> {certificate.names.filter((other) => other !== name).join(", ")}
        <div class="quiet">
          <code>{serial}</code>
        </div>
      </td>
      <td>{certificate.kind}</td>
      <td>
        <Badge state={state} tone={TONES[state]} />
      </td>
      <td>{day(certificate.not_after)}</td>
      <td>{node}</td>
      <td>
        {isAdmin && (state === "valid" || state === "due") && (
          <Opens label="Revoke" name={`Revoke ${name}`} kind="danger">
            <OperationDialog
              title={`Revoke the certificate of ${name}`}
              verb="Revoke"
              words={["ca", "revoke", ca, serial]}
              order={{ kind: "ca-revoke", ca, certificates: [serial] }}
            >
              <p>This cannot be undone. {node && "Its node gets a new key and certificate."}</p>
            </OperationDialog>
          </Opens>
        )}
      </td>
    </tr>
  );
}
