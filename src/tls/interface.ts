/** Public interface of the `tls` layer: secure connections, server certificates, and creating certificates. */
export {
  authorityFingerprint,
  type CertificateOptions,
  type CertificatePair,
  createAuthority,
  issueCertificate,
  localNames,
} from './certificate-authority.ts';
export { CertificateFolder } from './certificate-folder.ts';
export { renewCertificate } from './certificate-renewal.ts';
export {
  type CertificateStatus,
  type ChannelSecurity,
  type ConnectionSecurity,
  channelSecurity,
  checkListening,
  isLoopback,
  isLoopbackUrl,
  type LoadedCertificate,
  openCertificate,
  ownAddresses,
  plainOnLoopback,
  requireEncryption,
  ServerCertificate,
  socketSecurity,
  type TlsSettings,
  upstreamSecurity,
} from './secure-connections.ts';
