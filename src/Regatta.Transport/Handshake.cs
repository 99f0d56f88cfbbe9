using System.Buffers;
using System.IO.Pipelines;
using System.Net;
using System.Security.Cryptography.X509Certificates;
using System.Text;
using Regatta.Security;

namespace Regatta.Transport;

/// <param name="NodeId">The peer's node id, or the id that it claims; null if unknown.</param>
/// <param name="FailureReason">
/// Why the handshake failed, worded to follow the peer's name in a log line ("is refused: ..."); null if it succeeded.
/// </param>
internal sealed record HandshakeOutcome(long? NodeId, string? FailureReason);

/// <summary>Authenticates a new connection between two nodes, using the site's shared secret, the <see cref="SiteKey"/>.</summary>
/// <remarks>
/// The handshake has three messages: <see cref="Hello"/>, <see cref="Welcome"/>, and a final proof that the hello was not a replay. When
/// this node refuses a peer, it logs the reason. It tells the peer the reason only if the peer has proved its membership.
/// </remarks>
internal sealed class Handshake(PeerNetworkOptions options, IReadOnlyDictionary<long, PeerLink> links, IDuplexPipe pipe)
{
    private const int MaxMessageBytes = 1024;

    /// <summary>The first byte of a TLS connection.</summary>
    private const byte TlsHandshakeByte = 0x16;

    public async Task<HandshakeOutcome> DialAsync(long expectedId, CancellationToken cancellationToken)
    {
        SiteKey? key = options.GetKey();
        byte[] hello = Hello.Encode(options.SiteName, options.NodeId, expectedId, key, options.RaftEngineName);
        Frame frame;
        byte[] body;
        try
        {
            await WriteAsync(FrameKind.Hello, hello, cancellationToken).ConfigureAwait(false);
            (frame, body) = await ReadAsync(cancellationToken).ConfigureAwait(false);
        }
        catch (IOException)
        {
            return new HandshakeOutcome(
                expectedId,
                "closed the connection during the handshake: it is stopping, or refuses this node, and then its log has the reason. "
                    + "Check that the build, site-name and raft.initial-members are the same on both nodes, "
                    + "and that both data directories belong to this site");
        }

        if (frame.Kind == FrameKind.Refused)
            return new HandshakeOutcome(expectedId, "refuses this node: " + Encoding.UTF8.GetString(body));
        if (Welcome.Validate(frame.Kind == FrameKind.Accepted ? body : [], hello, key) is { } error)
            return new HandshakeOutcome(expectedId, error);
        await WriteAsync(FrameKind.Accepted, key?.ComputeProof(ProofPurpose.Confirmation, [.. hello, .. body]), cancellationToken)
            .ConfigureAwait(false);
        return new HandshakeOutcome(expectedId, null);
    }

    /// <param name="certificate">
    /// The peer's certificate, already validated except for its host names. Null if the connection does not use TLS.
    /// </param>
    public async Task<HandshakeOutcome> AcceptAsync(
        EndPoint? remote, X509Certificate2? certificate, KeylessPeerCheck keylessCheck, CancellationToken cancellationToken)
    {
        (Frame frame, byte[] helloBytes) = await ReadAsync(cancellationToken).ConfigureAwait(false);
        if (frame.Kind != FrameKind.Hello && helloBytes is [TlsHandshakeByte, ..])
            return new HandshakeOutcome(null, "is refused: It uses TLS, and this node does not: set tls.cert on all nodes of a site.");
        (Hello? hello, string? error) = Hello.Decode(frame is { Kind: FrameKind.Hello, HasMore: false } ? helloBytes : default);
        if (hello is null)
            return new HandshakeOutcome(null, "is refused: " + error);
        SiteKey? key = options.GetKey();
        bool isAuthenticated = key is not null && Hello.HasValidProof(helloBytes, key);
        error = ValidateHello(hello) ?? ValidateCertificate(hello, certificate);
        if (error is null && !isAuthenticated)
        {
            if (key is not null && hello.HasProof)
            {
                error = "It does not know the key of this site: its data directory belongs to another site. Give it an empty one, "
                    + "or start it with the members of its own site.";
            }
            else
            {
                error = await keylessCheck.GetRefusalReasonAsync(hello.NodeId, remote, certificate is not null, cancellationToken)
                    .ConfigureAwait(false);
            }
        }

        if (error is null && isAuthenticated && links.GetValueOrDefault(hello.NodeId)?.Current is { } connection)
            error = await connection.GetRefusalReasonAsync(remote, cancellationToken).ConfigureAwait(false);
        if (error is not null)
        {
            if (isAuthenticated)
                await RefuseAsync(error, cancellationToken).ConfigureAwait(false);
            return new HandshakeOutcome(hello.NodeId, "is refused: " + error);
        }

        byte[] welcome = Welcome.Encode(helloBytes, key);
        await WriteAsync(FrameKind.Accepted, welcome, cancellationToken).ConfigureAwait(false);
        (frame, byte[] proof) = await ReadAsync(cancellationToken).ConfigureAwait(false);
        if (frame.Kind != FrameKind.Accepted)
            return new HandshakeOutcome(hello.NodeId, "did not complete the handshake between nodes");
        if (isAuthenticated && !key!.VerifyProof(proof, ProofPurpose.Confirmation, [.. helloBytes, .. welcome]))
        {
            return new HandshakeOutcome(
                hello.NodeId, "is refused: It replays a recorded handshake, and does not know the key of this site.");
        }

        return new HandshakeOutcome(hello.NodeId, null);
    }

    private static byte[] EncodeTruncated(string text)
    {
        byte[] bytes = Encoding.UTF8.GetBytes(text);
        return bytes.Length <= MaxMessageBytes ? bytes : bytes[..MaxMessageBytes];
    }

    /// <summary>
    /// Returns an error message if the peer's configuration conflicts with this node's, otherwise null. The message is worded to make sense
    /// in either node's log.
    /// </summary>
    private string? ValidateHello(Hello peer)
    {
        if (peer.SiteName != options.SiteName)
        {
            return $"Node {peer.NodeId} belongs to the site '{CertificateNames.Printable(peer.SiteName)}', and node {options.NodeId} to "
                + $"'{options.SiteName}'. Set site-name to the same name on all nodes of a site.";
        }

        if (peer.Engine != options.RaftEngineName)
        {
            return $"Node {peer.NodeId} has raft.engine '{CertificateNames.Printable(peer.Engine)}', "
                + $"and node {options.NodeId} '{options.RaftEngineName}'. Set the same engine on all nodes of a site.";
        }

        if (peer.NodeId == options.NodeId || !options.Members.ContainsKey(peer.NodeId))
            return $"Node {peer.NodeId} is not a member of this site, according to node {options.NodeId}. "
                + "A new site needs the same raft.initial-members on all nodes; nodes join a site with `regatta node add`.";
        if (peer.ExpectedNodeId != options.NodeId)
            return $"Node {peer.ExpectedNodeId} is expected here, but this is node {options.NodeId}. "
                + "Check that raft.initial-members gives each node its own address.";
        if (peer.NodeId > options.NodeId)
            return $"Node {peer.NodeId} must not dial node {options.NodeId}: the one with the lower id dials.";
        return null;
    }

    private string? ValidateCertificate(Hello peer, X509Certificate2? certificate)
    {
        if (certificate is null)
            return null;
        string[] hosts = [.. options.GetAddresses(peer.NodeId).Select(PeerAddress.GetHost).Distinct()];
        if (hosts.Any(host => certificate.MatchesHostname(host, allowWildcards: true, allowCommonName: false)))
            return null;
        return $"Its certificate is for {CertificateNames.Of(certificate)}, and not for {string.Join(" or ", hosts)}, "
            + $"the host of node {peer.NodeId} in this site.";
    }

    /// <summary>
    /// Sends the refusal reason and waits for the peer to close. If this node closed first, the peer might never receive the reason.
    /// </summary>
    private async Task RefuseAsync(string reason, CancellationToken cancellationToken)
    {
        try
        {
            await WriteAsync(FrameKind.Refused, EncodeTruncated(reason), cancellationToken).ConfigureAwait(false);
            while (true)
            {
                ReadResult result = await pipe.Input.ReadAsync(cancellationToken).ConfigureAwait(false);
                pipe.Input.AdvanceTo(result.Buffer.End);
                if (result.IsCompleted)
                    return;
            }
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            // The other side has closed, or the timeout has passed.
        }
    }

    private ValueTask<FlushResult> WriteAsync(FrameKind kind, ReadOnlySpan<byte> body, CancellationToken cancellationToken)
    {
        Frame.Of(kind, body.Length).Write(pipe.Output, body);
        return pipe.Output.FlushAsync(cancellationToken);
    }

    /// <summary>Reads one frame and leaves later data in the pipe.</summary>
    private async Task<(Frame Frame, byte[] Body)> ReadAsync(CancellationToken cancellationToken)
    {
        while (true)
        {
            ReadResult result = await pipe.Input.ReadAsync(cancellationToken).ConfigureAwait(false);
            if (TryReadFrame(result.Buffer, out Frame frame, out byte[] body))
                return (frame, body);
            if (result.IsCompleted)
                throw new EndOfStreamException("it closed the connection");
        }
    }

    private bool TryReadFrame(ReadOnlySequence<byte> buffer, out Frame frame, out byte[] body)
    {
        ReadOnlySequence<byte> rest = buffer;
        try
        {
            bool isComplete = Frame.TryRead(ref rest, MaxMessageBytes, out frame, out ReadOnlySequence<byte> content);
            body = isComplete ? content.ToArray() : [];
            pipe.Input.AdvanceTo(rest.Start, isComplete ? rest.Start : rest.End);
            return isComplete;
        }
        catch (MalformedFrameException)
        {
            // The data is not a valid frame. Return its first byte, from which the caller can tell whether the peer is trying to use TLS.
            (frame, body) = (default, [buffer.FirstSpan[0]]);
            pipe.Input.AdvanceTo(buffer.End);
            return true;
        }
    }
}
