using Microsoft.Extensions.Logging;
using Regatta.Protocol;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Security;
using Regatta.Security.Connections;
using Regatta.Server.Access;
using Regatta.Server.Options;
using Regatta.Storage.DataDirectory;

namespace Regatta.Server.Membership.Joining;

/// <summary>
/// Asks one node to exchange a join token for a certificate. That node's own certificate must come from a CA in
/// <paramref name="trustStore"/>.
/// </summary>
/// <exception cref="ServerException">The node refuses, or does not answer.</exception>
internal delegate Task<RedeemResponse> RedeemCall(
    Uri node, RedeemRequest request, CertificateStore trustStore, CancellationToken cancellationToken);

/// <summary>
/// Obtains the certificate for a node of a new site. Redeems the join token before the node starts, and renews the certificate while it
/// runs.
/// </summary>
internal sealed partial class SiteJoinClient(RedeemCall redeem, ServerOptions options, TimeProvider time, ILogger<SiteJoinClient> logger)
{
    private const int MaxRenewalAddresses = 32;

    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    // Renews far more often than the certificate's lifetime requires, because a renewal also delivers updated CA certificates.
    private static readonly TimeSpan CertificateRenewalInterval = TimeSpan.FromHours(1);

    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(5);
    private static readonly TimeSpan MaxBackoff = TimeSpan.FromMinutes(5);

    private JoinCredentialFiles? _files;
    private NodeDirectory? _directory;
    private RevokedKeyStore? _revokedKeys;

    private Func<Task>? _stopStartupRenewal;

    private long? _redeemedAt;

    /// <summary>
    /// Redeems the configured join token if it is new, waiting indefinitely for the leader site. A node that has already joined starts
    /// without contacting another site, as long as its certificate is valid.
    /// </summary>
    /// <param name="hasPeers">
    /// Whether other nodes need this one for their quorum. It then waits for only one attempt to renew, because its clock may be wrong.
    /// </param>
    /// <returns>The node's join files, or null if it was set up without a token.</returns>
    /// <exception cref="JoinException">The token is refused. The node's earlier token and certificate, if any, are unchanged.</exception>
    public async Task<JoinCredentialFiles?> StartAsync(
        NodeDirectory directory, RevokedKeyStore revokedKeys, bool hasPeers, CancellationToken cancellationToken)
    {
        (_directory, _revokedKeys) = (directory, revokedKeys);
        JoinCredentialFiles? stored = JoinCredentialFiles.Find(directory.Root);
        if ((ReadConfiguredToken(hasJoined: stored is not null) ?? stored?.Token) is not { } token)
            return null;
        ValidateToken(token, stored, directory);
        JoinCredentialFiles files = new(directory.Root, token);
        bool isNew = token.Secret != stored?.Token.Secret;
        if (isNew)
            files.EnsurePrivateKey();
        if (isNew || (files.UsesTls && !files.ReadValidity().Contains(time.GetUtcNow())))
        {
            Uri[] issuers = isNew ? [] : [.. options.ReplicationLeaderAddress.Union(files.RenewalAddresses)];
            if (hasPeers && !isNew)
                await RedeemOrRetryLaterAsync(files, issuers, cancellationToken);
            else
                await RedeemWithRetriesAsync(files, issuers, cancellationToken);
        }

        return _files = files;
    }

    public Task StopStartupRenewalAsync() => Interlocked.Exchange(ref _stopStartupRenewal, null)?.Invoke() ?? Task.CompletedTask;

    /// <summary>Renews the certificate and CA files, now and periodically. Call this after <see cref="StartAsync"/>.</summary>
    /// <param name="getIssuers">
    /// Returns the replication URLs of the current leader site, followed by those of the other promotable sites.
    /// </param>
    /// <param name="changed">Raised when the list of issuers might have changed.</param>
    /// <param name="hasOtherAuthorities">Whether the leader site seems to have other CAs than this node.</param>
    public Task RunRenewalsAsync(
        Func<IEnumerable<Uri>> getIssuers, WakeAllSignal changed, Func<bool> hasOtherAuthorities, CancellationToken stopping)
    {
        if (_files is not { UsesTls: true } files)
            return Task.CompletedTask;
        Backoff backoff = new(CheckInterval, MaxBackoff, Random.Shared);
        DateTimeOffset notAfter = files.ReadValidity().NotAfter;
        return WorkLoop.RunAllAsync(
            [
                token => WorkLoop.RunAsync(RenewIfDueAsync, [], time, logger, token),
                token => WorkLoop.RunAsync(SaveIssuersAsync, [changed], time, logger, token),
            ],
            stopping);

        // Saves the URLs at which this node can renew its certificate. They go in a file, because a node with an expired certificate cannot
        // open its catalogue to look them up.
        Task<TimeSpan> SaveIssuersAsync(CancellationToken cancellationToken)
        {
            Uri[] urls = [.. getIssuers().Take(MaxRenewalAddresses)];
            if (!urls.SequenceEqual(files.RenewalAddresses))
                files.RenewalAddresses = urls;
            return Task.FromResult(CertificateRenewalInterval);
        }

        async Task<TimeSpan> RenewIfDueAsync(CancellationToken cancellationToken)
        {
            await StopStartupRenewalAsync();
            if (_redeemedAt is { } last && time.GetElapsedTime(last) < ClampDelay(CertificateRenewalInterval) && !hasOtherAuthorities())
            {
                backoff.Reset();
                return ClampDelay(CheckInterval);
            }

            try
            {
                await RedeemAsync(files, getIssuers().Take(MaxRenewalAddresses), cancellationToken);
                notAfter = files.ReadValidity().NotAfter;
            }
            catch (JoinException e)
            {
                LogNotRenewed(notAfter, e.Message);
            }

            // Back off after a success, too: the CAs still differ while only some nodes of the leader site have a new one.
            return ClampDelay(backoff.Next());
        }

        // Delays get shorter the closer the current time is to the certificate's expiry.
        TimeSpan ClampDelay(TimeSpan delay) =>
            TimeSpan.FromTicks(Math.Clamp((notAfter - time.GetUtcNow()).Duration().Ticks / 4, RetryDelay.Ticks, delay.Ticks));
    }

    private JoinToken? ReadConfiguredToken(bool hasJoined) => options.Join switch
    {
        { Token: { Length: > 0 } text } => JoinTokenText.Parse(text.Trim()),
        // A missing token file is an error only until the site has joined. After that, the operator may delete it.
        { TokenFile: { Length: > 0 } file } when File.Exists(file) => JoinTokenText.Parse(TextFile.Read(file).Trim()),
        // Keep the path out of the message: it might be the secret token itself, passed to the wrong option.
        { TokenFile.Length: > 0 } when !hasJoined => throw new JoinException(
            "the join token file does not exist; check the path in the setting join-file"),
        _ => null,
    };

    private void ValidateToken(JoinToken token, JoinCredentialFiles? stored, NodeDirectory directory)
    {
        if (options.ClusterName != ServerOptions.DefaultClusterName && options.ClusterName != token.Site)
            throw new JoinException(
                $"the join token is for the site '{token.Site}', but site-name is '{options.ClusterName}': remove the site-name setting");
        // A redeemed token outlives its history id if the leader site is rebuilt from a backup.
        if (directory.Identity.State == NodeState.New || token.Secret == stored?.Token.Secret)
            return;
        if (directory.Identity.HistoryId != CommandProtoMapper.Id(token.HistoryId)
            || (stored is not null && stored.Token.Site != token.Site))
            throw new JoinException(
                $"cannot join as site '{token.Site}': the data directory {directory.Root} belongs to another site or deployment; "
                    + "use an empty directory");
    }

    // The retries cannot be left to RunRenewalsAsync. That runs after the start, which may need peers that refuse the expired certificate.
    private async Task RedeemOrRetryLaterAsync(JoinCredentialFiles files, Uri[] issuers, CancellationToken cancellationToken)
    {
        try
        {
            await RedeemAsync(files, issuers, cancellationToken);
        }
        catch (JoinException e) when (e.IsTransient)
        {
            CancellationTokenSource stopping = new();
            Task retrying = WorkLoop.RunAsync(RetryAsync, [], time, logger, stopping.Token);
            _stopStartupRenewal = async () =>
            {
                await stopping.CancelAsync();
                await retrying.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing | ConfigureAwaitOptions.ContinueOnCapturedContext);
                stopping.Dispose();
            };
        }

        async Task<TimeSpan> RetryAsync(CancellationToken token)
        {
            try
            {
                await RedeemWithRetriesAsync(files, issuers, token);
                return CertificateRenewalInterval;
            }
            catch (JoinException e)
            {
                LogWaiting(e.Message);
                return MaxBackoff;
            }
        }
    }

    private async Task RedeemWithRetriesAsync(JoinCredentialFiles files, IEnumerable<Uri> preferred, CancellationToken cancellationToken)
    {
        string lastError = "";
        while (true)
        {
            try
            {
                await RedeemAsync(files, preferred, cancellationToken);
                LogJoined(files.Token.Site);
                return;
            }
            catch (JoinException e) when (e.IsTransient)
            {
                if (lastError != e.Message)
                    LogWaiting(lastError = e.Message);
            }

            await Task.Delay(RetryDelay, time, cancellationToken);
        }
    }

    /// <summary>Asks one node after another to redeem the join token, and stores the first valid reply.</summary>
    /// <param name="preferred">The nodes to try first. The nodes listed in the token are tried after them.</param>
    private async Task RedeemAsync(JoinCredentialFiles files, IEnumerable<Uri> preferred, CancellationToken cancellationToken)
    {
        // A damaged key or CA file must not block renewals until the next scrub.
        _ = _directory!.RepairSmallFiles(time.GetUtcNow());
        // Do not trust the CA that signs the certificates of sites that joined with a token. Otherwise any such site could impersonate the
        // node that we call, receive our token's secret, and reply with its own CAs for this node to trust.
        CertificateStore trustStore = new(
            new CertificateFiles { Authorities = files.UsesTls ? files.SiteCertificates.Authorities : "" }, time, logger)
        {
            IsKeyRevoked = _revokedKeys!.Contains,
        };
        List<ServerError> failures = [];
        foreach (Uri node in preferred.Union(files.Token.Issuers.Select(static issuer => new Uri(issuer)))
            .Where(node => !files.UsesTls || node.Scheme == Uri.UriSchemeHttps))
        {
            try
            {
                RedeemResponse reply = await redeem(node, files.CreateRequest(), trustStore, cancellationToken);
                if (files.UsesTls)
                    ThrowUnlessValidNow(reply.Certificate, node);

                files.Store(reply);
                _redeemedAt = time.GetTimestamp();
                return;
            }
            catch (ServerException e)
            {
                failures.Add(e.Error);
            }
        }

        if (failures.Find(static failure => failure.Kind == ErrorKind.PermissionDenied) is { } refusal)
            throw new JoinException(refusal.Message);
        throw new JoinException(string.Join("; ", failures.Select(static failure => failure.Message)))
        {
            IsTransient = failures.Exists(static failure => failure.Kind != ErrorKind.FailedPrecondition),
        };
    }

    private void ThrowUnlessValidNow(string certificatePem, Uri issuer)
    {
        ValidityPeriod validity = ValidityPeriod.FromPem(certificatePem);
        if (validity.Contains(time.GetUtcNow()))
            return;
        throw ServerError.Unavailable(
            $"the certificate just issued by {issuer.Authority} is valid from {validity.NotBefore:u} to {validity.NotAfter:u}, "
                + $"but this node's clock shows {time.GetUtcNow():u}; check the clocks of both nodes").ToException();
    }

    [LoggerMessage(LogLevel.Information, "Join token accepted: this node belongs to the site {Site}")]
    private partial void LogJoined(string site);

    [LoggerMessage(LogLevel.Warning, "Join is waiting for the leader site: {Reason}")]
    private partial void LogWaiting(string reason);

    [LoggerMessage(LogLevel.Warning, "Certificate renewal failed, and the certificate expires at {NotAfter}: {Reason}")]
    private partial void LogNotRenewed(DateTimeOffset notAfter, string reason);
}
