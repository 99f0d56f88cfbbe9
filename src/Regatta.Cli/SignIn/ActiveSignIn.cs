using Duende.IdentityModel.Client;
using Regatta.Cli.Running;
using Regatta.Server.Access.Oidc;

namespace Regatta.Cli.SignIn;

/// <summary>Provides the ID token of a saved sign-in, and renews it for as long as a command runs. Thread-safe.</summary>
internal sealed class ActiveSignIn : IAsyncDisposable
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(30);

    // Poll the clock every second, because one long timer would not count the time that a laptop is asleep.
    private static readonly TimeSpan Tick = TimeSpan.FromSeconds(1);

    private readonly CommandContext _context;
    private readonly CancellationTokenSource _ending = new();
    private volatile SavedSignIn _saved;
    private Task _renewing = Task.CompletedTask;

    private ActiveSignIn(SavedSignIn saved, CommandContext context) => (_saved, _context) = (saved, context);

    public string Token => _saved.IdToken;

    public bool HasExpired => Now >= _saved.Expiry;

    private DateTimeOffset Now => _context.Clock.GetUtcNow();

    /// <summary>
    /// Renews the ID token now if it is due for renewal, and then keeps renewing it in the background. If the OIDC issuer does not answer,
    /// the current token is used until it expires.
    /// </summary>
    public static async Task<ActiveSignIn> StartAsync(SavedSignIn saved, CommandContext context, CancellationToken cancellationToken)
    {
        ActiveSignIn active = new(saved, context);
        if (active.IsDue(saved))
            await active.TryRenewAsync(cancellationToken);
        active._renewing = active.KeepRenewingAsync(active._ending.Token);
        return active;
    }

    public async ValueTask DisposeAsync()
    {
        await _ending.CancelAsync();
        await _renewing;
        _ending.Dispose();
    }

    private bool IsDue(SavedSignIn saved) => Now >= saved.RenewAt || Now >= saved.Expiry;

    /// <summary>When to retry a failed renewal. The delay shrinks as the token's expiry approaches.</summary>
    private DateTimeOffset NextAttempt(SavedSignIn saved) =>
        Now + ((saved.Expiry - Now) / 2 is var half && half > TimeSpan.Zero && half < RetryDelay ? half : RetryDelay);

    private async Task KeepRenewingAsync(CancellationToken ending)
    {
        try
        {
            using PeriodicTimer timer = new(Tick, _context.Clock);
            while (await timer.WaitForNextTickAsync(ending))
            {
                if (Now >= _saved.RenewAt)
                    await TryRenewAsync(ending);
            }
        }
        catch (OperationCanceledException) when (ending.IsCancellationRequested)
        {
            // The command has ended.
        }
    }

    private async Task TryRenewAsync(CancellationToken cancellationToken)
    {
        _saved = _saved with { RenewAt = NextAttempt(_saved) };
        try
        {
            await RenewAsync(cancellationToken);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            if (HasExpired)
                ErrorReport.Write(_context.Error, $"your sign-in has expired, and could not be renewed: {e.Message}", "");
        }
    }

    private async Task RenewAsync(CancellationToken cancellationToken)
    {
        SignInFile file = new(_context);
        using IDisposable locked = await file.LockAsync(cancellationToken);
        List<SavedSignIn> all = file.Read();
        // A later login must not give this command's nodes the token of another account, or one that was meant for other nodes.
        int index = all.FindIndex(one => one.IsSameAccount(_saved) && !_saved.Nodes.Except(one.Nodes).Any());
        if (index < 0)
            return;
        // Check the file again, because another command may have renewed the token in the meantime.
        if (all[index] is { RefreshToken: { } refreshToken } due && IsDue(due))
        {
            // Save a later renewal time before contacting the issuer. Otherwise, while the issuer is down, every new CLI command would try
            // to renew the token and be delayed as well.
            all[index] = due with { RenewAt = NextAttempt(due) };
            file.Write(all);
            using IssuerClient issuer = IssuerClient.Create();
            // Never cancel this request. The issuer may rotate the refresh token, and the new one would be lost with the reply.
            TokenResponse reply = await due.SendAsync(
                issuer.RequestRefreshTokenAsync, new RefreshTokenRequest { Address = due.TokenEndpoint, RefreshToken = refreshToken },
                CancellationToken.None);
            all[index] = due.With(reply, Now);
            file.Write(all);
        }

        if (all[index].IdToken != _saved.IdToken)
            _saved = all[index] with { Nodes = _saved.Nodes };
    }
}
