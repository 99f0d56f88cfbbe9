using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Regatta.Server;

namespace Regatta.Node.Composition;

/// <summary>Dependency injection helpers that register and resolve the components of a node. Every component is a singleton.</summary>
internal static class ServiceCollections
{
    // Tells the Native AOT compiler not to trim public constructors, which dependency injection calls by reflection.
    private const DynamicallyAccessedMemberTypes Constructors = DynamicallyAccessedMemberTypes.PublicConstructors;

    public static T Get<T>(this IServiceProvider parts)
        where T : notnull => parts.GetRequiredService<T>();

    /// <summary>
    /// Creates an instance with the given constructor arguments, and resolves the remaining ones from the service provider.
    /// </summary>
    public static T Create<[DynamicallyAccessedMembers(Constructors)] T>(this IServiceProvider parts, params object[] arguments) =>
        ActivatorUtilities.CreateInstance<T>(parts, arguments);

    public static IServiceCollection Add<[DynamicallyAccessedMembers(Constructors)] T>(this IServiceCollection services)
        where T : class => services.AddSingleton<T>();

    /// <summary>Registers a component with an HTTP client of its own. The component sets the time limits of its requests.</summary>
    public static IServiceCollection AddWithHttp<[DynamicallyAccessedMembers(Constructors)] T>(
        this IServiceCollection services, Func<HttpMessageHandler> newHandler)
        where T : class => services
        .AddKeyedSingleton<HttpClient>(typeof(T), (_, _) => new HttpClient(newHandler()) { Timeout = Timeout.InfiniteTimeSpan })
        .AddSingleton(static parts => parts.Create<T>(parts.GetRequiredKeyedService<HttpClient>(typeof(T))));

    /// <summary>Registers a startup step. Services that are registered later start only after this step has completed.</summary>
    public static IServiceCollection AddStartStep<T>(this IServiceCollection services, Func<T, CancellationToken, Task> step)
        where T : notnull => services.AddSingleton<IHostedService>(parts => new StartStep(token => step(parts.Get<T>(), token)));

    /// <summary>
    /// Registers a background loop that runs until it finishes or the node stops. Startup continues once the loop first yields. If the loop
    /// fails, the node stops.
    /// </summary>
    public static IServiceCollection AddLoop<T>(this IServiceCollection services, Func<T, Func<CancellationToken, Task>> loop)
        where T : notnull => services.AddSingleton<IHostedService>(
            parts => new Loop(
                typeof(T).Name, token => loop(parts.Get<T>())(token), parts.Get<FailingLoops>(), parts.Get<LoopFailure>()));

    /// <summary>A hosted service that runs one step of the node's startup. Later services start after it has completed.</summary>
    private sealed class StartStep(Func<CancellationToken, Task> step) : IHostedService
    {
        public Task StartAsync(CancellationToken cancellationToken) => step(cancellationToken);

        public Task StopAsync(CancellationToken cancellationToken) => Task.CompletedTask;
    }

    /// <summary>A hosted service that runs a background task until the node stops, and then waits for it to end.</summary>
    private sealed class Loop(string name, Func<CancellationToken, Task> run, FailingLoops health, LoopFailure failure)
        : IHostedService, IDisposable
    {
        private readonly CancellationTokenSource _stopping = new();
        private Task _running = Task.CompletedTask;

        public Task StartAsync(CancellationToken cancellationToken)
        {
            _running = SuperviseAsync(health.RunAsync(name, () => run(_stopping.Token)));
            return Task.CompletedTask;
        }

        // Wait for the loop even if the shutdown is cancelled: the loop must end before the components that it uses are disposed.
        public async Task StopAsync(CancellationToken cancellationToken)
        {
            await _stopping.CancelAsync();
            await _running;
        }

        public void Dispose() => _stopping.Dispose();

        private async Task SuperviseAsync(Task loop)
        {
            try
            {
                await loop;
            }
            catch (Exception e) when (!_stopping.IsCancellationRequested)
            {
                failure.Report(name, e);
            }
        }
    }
}
