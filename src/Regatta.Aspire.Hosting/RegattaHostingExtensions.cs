using Aspire.Hosting.ApplicationModel;
using Microsoft.Extensions.DependencyInjection;

namespace Aspire.Hosting;

/// <summary>Adds Regatta leader and follower sites to an Aspire application.</summary>
public static class RegattaHostingExtensions
{
    private const string DataDirectoryVariable = "REGATTA_DATA_DIR";
    private const string ContainerDataDirectory = "/var/lib/regatta";

    // What `regatta site init` writes. A local run takes that step itself, like `regatta dev`; a deployment does not.
    private const string InitFileName = "init";
    private const string InitWithoutAdministrator = "\n";

    /// <summary>
    /// Adds a single-node leader site with a table named <c>default</c>. Its data is deleted when the application stops, unless you call
    /// <see cref="WithDataVolume"/>. Use <c>WithEnvironment</c> to set any node option.
    /// </summary>
    /// <param name="command">The name or path of the executable that the Regatta.Tool package installs.</param>
    public static IResourceBuilder<IRegattaSite> AddRegatta(
        this IDistributedApplicationBuilder builder, [ResourceName] string name, string command = "regatta")
    {
        ArgumentNullException.ThrowIfNull(builder);
        IResourceBuilder<IRegattaSite> site = builder.AddNode(name, command).AsLeaderSite();
        // Added last, so that it sees the directory that the application has chosen.
        builder.Eventing.Subscribe<BeforeStartEvent>((_, _) => Task.FromResult(site.WithEnvironment(RequestSiteAsync)));
        return site;
    }

    /// <summary>
    /// Runs a leader site like <see cref="AddRegatta"/>, but in a container. After a deployment, run <c>regatta site init</c> in it once.
    /// </summary>
    /// <param name="image">The container image, including its tag and any registry.</param>
    public static IResourceBuilder<IRegattaSite> AddRegattaContainer(
        this IDistributedApplicationBuilder builder, [ResourceName] string name, string image)
    {
        ArgumentNullException.ThrowIfNull(builder);
        IResourceBuilder<RegattaContainer> site = builder.AddContainerNode(name).WithImage(image);
        ContainerFile request = new() { Name = InitFileName, Contents = InitWithoutAdministrator };
        if (builder.ExecutionContext.IsRunMode)
            site.WithContainerFiles(ContainerDataDirectory, [request]);
        return site.AsLeaderSite();
    }

    /// <summary>
    /// Adds a follower site, which replicates all of the leader site's data and serves nearby clients. It runs in a container if the leader
    /// site does.
    /// </summary>
    /// <returns>The follower site.</returns>
    public static IResourceBuilder<IRegattaSite> AddFollowerSite(this IResourceBuilder<IRegattaSite> leader, [ResourceName] string name)
    {
        ArgumentNullException.ThrowIfNull(leader);
        IDistributedApplicationBuilder builder = leader.ApplicationBuilder;
        IResourceBuilder<IRegattaSite> follower = leader.Resource is RegattaExecutable { Command: var command }
            ? builder.AddNode(name, command)
            : builder.AddContainerNode(name).WithAnnotation(leader.Resource.Annotations.OfType<ContainerImageAnnotation>().Last());
        return follower.WithArgs("follower")
            .WithEnvironment("REGATTA_REPLICATION_LEADER_ADDRESS", leader.GetEndpoint(RegattaEndpoints.Replication)).WaitFor(leader);
    }

    /// <summary>Stores the site's data in a volume, so that it survives restarts of the application.</summary>
    /// <param name="volume">The name of the volume. Defaults to the site's name followed by <c>-data</c>.</param>
    public static IResourceBuilder<IRegattaSite> WithDataVolume(this IResourceBuilder<IRegattaSite> site, string? volume = null)
    {
        ArgumentNullException.ThrowIfNull(site);
        return site.WithVolume(volume ?? $"{site.Resource.Name}-data", ContainerDataDirectory, DataDirectoryVariable);
    }

    private static async Task RequestSiteAsync(EnvironmentCallbackContext context)
    {
        if (!context.ExecutionContext.IsRunMode)
            return;
        object value = context.EnvironmentVariables[DataDirectoryVariable];
        string? path = value is IValueProvider provider ? await provider.GetValueAsync(context.CancellationToken) : value.ToString();
        string directory = Path.GetFullPath(path!, ((ExecutableResource)context.Resource).WorkingDirectory);
        Directory.CreateDirectory(directory);
        await File.WriteAllTextAsync(Path.Combine(directory, InitFileName), InitWithoutAdministrator, context.CancellationToken);
    }

    private static IResourceBuilder<IRegattaSite> AsLeaderSite(this IResourceBuilder<IRegattaSite> site) =>
        site.WithArgs("leader").WithEnvironment("REGATTA_TABLES_NAMES", "default");

    private static IResourceBuilder<IRegattaSite> AddNode(this IDistributedApplicationBuilder builder, string name, string command)
    {
        IResourceBuilder<IRegattaSite> node = builder.AddResource(new RegattaExecutable(name, command, builder.AppHostDirectory));
        foreach (string endpoint in RegattaEndpoints.ContainerPorts.Keys)
        {
            node.WithHttpEndpoint(name: endpoint).WithEnvironment(
                $"REGATTA_{endpoint.ToUpperInvariant()}_ADDRESS",
                ReferenceExpression.Create($"http://127.0.0.1:{node.GetEndpoint(endpoint).Property(EndpointProperty.TargetPort)}"));
        }

        builder.Services.AddKeyedSingleton<TemporaryDirectory>(name);
        return node.WithHttpHealthCheck("/readyz", endpointName: RegattaEndpoints.Rest)
            .WithEnvironment(context => context.EnvironmentVariables[DataDirectoryVariable] =
                context.ExecutionContext.Services.GetRequiredKeyedService<TemporaryDirectory>(name).Path);
    }

    private static IResourceBuilder<RegattaContainer> AddContainerNode(this IDistributedApplicationBuilder builder, string name)
    {
        IResourceBuilder<RegattaContainer> node = builder.AddResource(new RegattaContainer(name));
        foreach ((string endpoint, int port) in RegattaEndpoints.ContainerPorts)
            node.WithHttpEndpoint(name: endpoint, targetPort: port);
        // In a local run, only this machine can reach the container, so TLS is optional. A deployed node needs certificates.
        if (builder.ExecutionContext.IsRunMode)
            node.WithEnvironment("REGATTA_INSECURE", "true");
        return node.WithHttpHealthCheck("/readyz", endpointName: RegattaEndpoints.Rest);
    }
}
