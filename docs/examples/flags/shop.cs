#:sdk Microsoft.NET.Sdk.Web
#:project ../../../src/Regatta.Client.Hosting
#:package Microsoft.FeatureManagement
#:property PublishAot=false
#:property RestorePackagesWithLockFile=false

// Answers GET /USER with that user's flag `checkout`. See docs/how-to/feature-flags.md.

using Microsoft.FeatureManagement;
using Microsoft.FeatureManagement.FeatureFilters;
using Regatta.Client;
using Regatta.Client.Hosting;

WebApplicationBuilder builder = WebApplication.CreateBuilder(args);
builder.AddRegattaSettings(options =>
{
    options.Client = ClientOptions.Of(builder.Configuration["site"] ?? "127.0.0.1:8443") with
    {
        Token = builder.Configuration["REGATTA_TOKEN"] ?? "",
    };
    options.Table = "flags";
    options.Prefix = "dotnet/";
    options.ValidateWith(EvaluateAsync);
});
builder.Services.AddFeatureManagement();
WebApplication shop = builder.Build();
shop.MapGet("/{user}", CheckoutAsync);
shop.Run();

static Task<bool> CheckoutAsync(string user, IFeatureManager features) =>
    features.IsEnabledAsync("checkout", new TargetingContext { UserId = user });

// Throws if the new settings lack the flag, or if it cannot be evaluated.
static Task EvaluateAsync(IConfiguration settings)
{
    FeatureManagementOptions strict = new() { IgnoreMissingFeatures = false };
    return CheckoutAsync("anyone", new FeatureManager(new ConfigurationFeatureDefinitionProvider(settings), strict)
    {
        FeatureFilters = [new ContextualTargetingFilter(), new PercentageFilter(), new TimeWindowFilter()],
    });
}
